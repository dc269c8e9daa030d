// Interprets a container's arguments as a command line. There is no shell.

import { posix } from "node:path";

interface Scripts {
  scripts: Record<string, string | undefined>;
  /** The fields of package.json that npm passes to a script. */
  packageVariables?: Record<string, string>;
}

/** A package below the project's top. */
export interface Member extends Scripts {
  directory: string;
}

/** Has the scripts of the package at the top. */
export interface Project extends Scripts {
  entry: string;
  /** The variables that `npm start` would set for the entry. */
  entryDefaults?: Record<string, string>;
  bins: Record<string, string | undefined>;
  members?: Member[];
  /** The ID of the module at a path, which is absolute or starts at the project's top. */
  find(path: string): string | undefined;
  warn?(text: string): void;
}

/** The project, as a command sees it from one of its packages. */
interface Place extends Project {
  directory: string;
  top: Project;
}

export interface Command {
  program: { id: string } | { code: string; prints: boolean };
  args: string[];
  /** From `--require` and `--import`. */
  preloads: string[];
  variables: [string, string][];
  /** The container's variables take precedence over these. */
  defaults?: Record<string, string>;
  /** Where it starts, relative to the project's top. Unset for the entry's package. */
  directory?: string;
}

export class CommandError extends Error {}

const RUNNERS = ["node", "tsx", "ts-node"];
/** What these options turn on always holds. */
const IMPLIED_OPTIONS = ["--enable-source-maps", "--experimental-strip-types", "--experimental-transform-types", "--transpile-only", "--experimental-sqlite", "--experimental-modules", "--experimental-json-modules", "--experimental-specifier-resolution"];
const NO_ENV_FILE = "the deployment sets the variables";
const REPLACED_OPTIONS: Record<string, string> = { "--env-file": NO_ENV_FILE, "--env-file-if-exists": NO_ENV_FILE, "--max-old-space-size": "the container's memory limit applies" };
/** Programs that read a file of variables, and then run a command. `files` are the options that choose the file. */
const ENV_LOADERS: Record<string, { files: string[]; flags: string[] }> = {
  "env-cmd": { files: ["-f", "--file", "-r", "--rc-file", "-e", "--environments"], flags: ["--fallback", "--no-override", "--silent", "--verbose"] },
  dotenv: { files: ["-e", "-c"], flags: ["-o", "--override", "--no-expand"] },
  dotenvx: { files: ["-f", "--env-file", "--convention"], flags: ["run", "-o", "--overload", "-q", "--quiet"] },
};
/** The build has compiled TypeScript, and applied the `paths` of tsconfig.json. */
const IMPLIED_PRELOADS = [...RUNNERS, "tsconfig-paths"];
/** The options with which each manager chooses a package. */
const PACKAGE_OPTIONS: Record<string, string[]> = { npm: ["-w", "--workspace", "--prefix"], pnpm: ["-F", "--filter", "-C", "--dir"], yarn: ["workspace", "--cwd"] };
const SCRIPT_DEPTH_MAX = 8;

/** Splits a script of package.json as a shell does. Nothing if it needs more of a shell than quotes. */
export function splitWords(script: string): string[] | undefined {
  const words = [];
  let word: string | undefined;
  for (const [, space, single, double, plain] of `${script} `.matchAll(/([ \t]+)|'([^']*)'|"([^"$`\\]*)"|([^\s'"$`\\&|;<>()*?[{~#]+)|[^]/g)) {
    const part = (single ?? double ?? plain) as string | undefined;
    if (!space && part === undefined) return undefined;
    if (space && word !== undefined) words.push(word);
    word = space ? undefined : (word ?? "") + part;
  }
  return words;
}

function withVariables(variables: Record<string, string>, command: Command): Command {
  return { ...command, variables: [...Object.entries(variables), ...command.variables] };
}

function fromFile([path, ...args]: string[], project: Place): Command {
  const id = project.find(path.startsWith("/") ? path : posix.join(project.directory, path)) ?? project.bins[path.replace(/^(\.\/|\/app\/)?node_modules\/\.bin\//, "")] ?? (path === "." ? project.entry : undefined);
  if (!id) throw new CommandError(`${path}: not found. A command is a script of the project, \`node\`, \`npm run\`, or the command of a package in dependencies; there is no shell. To pass arguments to the entry, begin with \`node\` and its path`);
  return { program: { id }, args, preloads: [], variables: [], directory: project.directory };
}

function fromNode(words: string[], project: Place): Command {
  const preloads: string[] = [];
  while (words[0]?.startsWith("-")) {
    const [option, attached] = (words.shift() as string).split(/=(.*)/s) as [string, string?];
    if (option === "--") break;
    if (IMPLIED_OPTIONS.includes(option)) continue;
    if (Object.hasOwn(REPLACED_OPTIONS, option)) {
      if (attached === undefined) words.shift();
      project.warn?.(`node: ${option} has no effect: ${REPLACED_OPTIONS[option]}`);
      continue;
    }
    if (option === "--no-warnings") return withVariables({ NODE_NO_WARNINGS: "1" }, fromNode([...preloads.flatMap((name) => ["-r", name]), ...words], project));
    if (option === "-v" || option === "--version") return fromNode(["-p", "process.version"], project);
    if (!/^(-[rep]|--(require|import|eval|print))$/.test(option)) throw new CommandError(`node: the option ${option} is not supported`);
    const value = attached ?? words.shift();
    if (value === undefined) throw new CommandError(`node: ${option} requires an argument`);
    if (/^--?[ep]/.test(option)) return { program: { code: value, prints: /^--?p/.test(option) }, args: words.slice(Number(words[0] === "--")), preloads, variables: [], directory: project.directory };
    if (!IMPLIED_PRELOADS.includes(value.split("/")[0])) preloads.push(value);
  }
  if (words.length === 0) throw new CommandError("node: name a script, or pass code with -e; there is no REPL");
  return { ...fromFile(words, project), preloads };
}

/** Removes the option that chooses a package, by its name or its directory. Only npm takes options after the script's name. */
function selectPackage(manager: string, words: string[], project: Place): [string[], Place] {
  const own = manager === "npm" ? words.slice(0, words.includes("--") ? words.indexOf("--") : undefined) : words.slice(0, words[0] === "run" ? 2 : 1);
  const index = own.findIndex((word) => PACKAGE_OPTIONS[manager].includes(word.split("=")[0]));
  if (index < 0) return [words, project];
  const attached = words[index].split(/=(.*)/s)[1] as string | undefined;
  const wanted = attached ?? words[index + 1] ?? "";
  const { top } = project;
  const path = posix.join(project.directory, wanted).replace(/\/$/, "");
  const member = [{ ...top, directory: "." }, ...(top.members ?? [])].find(({ directory, packageVariables }) => directory === path || packageVariables?.npm_package_name === wanted);
  if (!member || !wanted) throw new CommandError(`${manager}: the image has no package ${JSON.stringify(wanted)}. It has those of the workspace with \`install = "project"\` under [packages] in euston.toml`);
  return [words.toSpliced(index, attached === undefined ? 2 : 1), { ...project, ...member }];
}

function fromScript(words: string[], project: Place, depth: number): Command {
  const [name, ...args] = words.slice(Number(words[0] === "run" || words[0] === "run-script"));
  const script = Object.hasOwn(project.scripts, name) ? project.scripts[name] : undefined;
  if (script === undefined) throw new CommandError(`${posix.join(project.directory, "package.json")} has no script ${JSON.stringify(name ?? "")}`);
  const hook = [`pre${name}`, `post${name}`].find((one) => project.scripts[one] !== undefined);
  if (hook) throw new CommandError(`the script ${name} also needs ${hook}, but a container runs one command; run each by itself`);
  const split = splitWords(script);
  if (!split?.length || depth >= SCRIPT_DEPTH_MAX) throw new CommandError(`the script ${name} needs a shell, which a container lacks: ${script}`);
  return withVariables({ ...project.packageVariables, npm_lifecycle_event: name }, fromWords([...split, ...args.filter((_, index) => index !== args.indexOf("--"))], project, depth + 1));
}

/** The command that one of `ENV_LOADERS` runs. */
function withoutLoader(name: string, words: string[], project: Place): string[] {
  const { files, flags } = ENV_LOADERS[name];
  while (words[0]?.startsWith("-") || flags.includes(words[0])) {
    const [option, attached] = (words.shift() as string).split(/=(.*)/s) as [string, string?];
    if (option === "--") break;
    if (!files.includes(option) && !flags.includes(option)) throw new CommandError(`${name}: the option ${option} is not supported`);
    if (files.includes(option) && attached === undefined && !words[0]?.startsWith("-")) words.shift();
  }
  if (words.length === 0) throw new CommandError(`${name}: name a command`);
  project.warn?.(`${name} has no effect: ${NO_ENV_FILE}`);
  return words;
}

function fromWords([first, ...rest]: string[], project: Place, depth: number): Command {
  if (RUNNERS.includes(first)) return fromNode(rest, project);
  if (["npm", "yarn", "pnpm"].includes(first)) return fromScript(...selectPackage(first, rest, project), depth);
  if (Object.hasOwn(ENV_LOADERS, first)) return fromWords(withoutLoader(first, rest, project), project, depth);
  const assignment = /^([a-z_]\w*)=(.*)$/is.exec(first);
  if (rest.length > 0 && (assignment || ["npx", "env", "cross-env"].includes(first))) {
    const command = fromWords(rest, project, depth);
    if (assignment) command.variables.unshift([assignment[1], assignment[2]]);
    return command;
  }
  return fromFile([project.bins[first] ? `node_modules/.bin/${first}` : first, ...rest], project);
}

/** Arguments that begin with an option are the entry's. */
export function interpret(args: string[], project: Project): Command {
  return args.length === 0 || args[0].startsWith("-") ? { program: { id: project.entry }, args, preloads: [], variables: [], defaults: project.entryDefaults } : fromWords(args, { ...project, directory: ".", top: project }, 0);
}
