import express from "express";
import session from "express-session";
import { hasPassword, SqliteStore } from "./database.js";

const app = express();
app.use(express.static("public"));
app.use(
  session({
    secret: process.env.SESSION_SECRET,
    store: new SqliteStore(),
    cookie: { secure: true, sameSite: "lax" },
    resave: false,
    saveUninitialized: false,
  }),
);

app.post("/login", express.urlencoded(), (req, res, next) => {
  const { username = "", password = "" } = req.body ?? {};
  if (!hasPassword(String(username), String(password))) return res.sendStatus(401);
  req.session.regenerate((error) => {
    if (error) return next(error);
    req.session.user = username;
    req.session.save((error) => (error ? next(error) : res.redirect(303, "/account")));
  });
});

app.get("/account", (req, res) => {
  if (!req.session.user) return res.sendStatus(401);
  res.type("text").send(`Logged in as ${req.session.user} from ${req.ip}\n`);
});

app.listen(process.env.PORT ?? 3000);
