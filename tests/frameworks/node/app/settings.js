// Sets a variable before the import of the package that reads it, as dotenv does.
if (process.env.VERBOSE) process.env.DEBUG = "app";
