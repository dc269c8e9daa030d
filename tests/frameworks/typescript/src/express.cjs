const crypto = require("node:crypto");
const fs = require("fs");
const http = require("http");
const https = require("https");
const path = require("path");
const readline = require("readline");
const compression = require("compression");
const cookieParser = require("cookie-parser");
const cors = require("cors");
const session = require("express-session");
const helmet = require("helmet");
const jwt = require("jsonwebtoken");
const morgan = require("morgan");
const multer = require("multer");
const versions = { 4: require("express4"), 5: require("express") };

function create(express) {
  const app = express();
  app.set("views", path.join(__dirname, "../views"));
  app.set("view engine", "ejs");
  app.use(helmet(), cors(), morgan("tiny"), compression(), cookieParser("secret"), express.json(), express.urlencoded({ extended: true }));
  app.use(express.static("public"));

  app.get("/users/:id", (req, res) => res.json({ id: req.params.id, query: req.query }));
  app.post("/body", (req, res) => res.status(201).json(req.body));
  app.post("/upload", multer({ dest: "/tmp/uploads" }).single("file"), (req, res) => res.json([req.body.name, fs.readFileSync(req.file.path, "utf8")]));
  app.get("/lines", async (req, res) => {
    const file = `${fs.mkdtempSync("/tmp/lines")}/text`;
    for await (const bytes of ReadableStream.from("ë\n😀".split("")).pipeThrough(new TextEncoderStream())) fs.appendFileSync(file, bytes);
    const lines = [];
    for await (const line of readline.createInterface(fs.createReadStream(file, { highWaterMark: 1 }))) lines.push(line);
    res.json([...lines, fs.statSync(file).mode.toString(8)]);
  });
  app.post("/echo", (req, res) => req.pipe(res));
  app.get("/cookies", (req, res) => res.cookie("a", "1").cookie("b", "2", { signed: true }).json([req.cookies, req.signedCookies]));
  app.get("/session", session({ secret: "secret", resave: false, saveUninitialized: true }), (req, res) => res.json(req.sessionID.length));
  app.get("/redirect", (req, res) => res.redirect("/users/1"));
  app.get("/page", (req, res) => res.render("page", { name: "<Zoë>" }));
  app.get("/large", (req, res) => res.send("large ".repeat(1000)));
  app.get("/stream", (req, res) => {
    res.write("first ");
    setTimeout(() => res.end("second"), 20);
  });
  app.get("/jwt", (req, res) => res.json(jwt.verify(jwt.sign({ sub: "a" }, "secret"), "secret").sub));
  app.get("/hash", (req, res) => res.send(crypto.createHmac("sha256", "key").update("The quick brown fox jumps over the lazy dog").digest("hex")));
  app.get("/client", (req, res, next) => http.get("http://frameworks/", (response) => response.pipe(res)).on("error", next));
  app.get("/own-ca", (req, res) => https.get("https://frameworks/", { agent: new https.Agent({ ca: "other" }) }).on("error", (error) => res.send(error.message)));
  app.get("/throws", () => {
    throw new Error("thrown in Express");
  });
  app.get("/rejects", async () => {
    throw new Error("rejected in Express");
  });
  return app;
}

exports.listen = () => {
  const apps = { 4: create(versions[4]), 5: create(versions[5]) };
  http.createServer((req, res) => apps[req.headers["x-express"]](req, res)).listen(process.env.PORT || 3000);
};
