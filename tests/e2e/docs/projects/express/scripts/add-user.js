// Usage: node scripts/add-user.js NAME, with the password on standard input.

import { text } from "node:stream/consumers";
import { addUser } from "../database.js";

const name = process.argv[2];
addUser(name, (await text(process.stdin)).trimEnd());
console.log(`Added ${name}`);
