// The servers of Next.js and Nuxt, whose builds copy all that they need of the framework. The project's own copy of it is only a build tool.

import { isOwn } from "../sources.mjs";

/** The first group of `entry` is the server's directory. */
const FRAMEWORKS = [
  { name: "next", entry: /^((?:.*\/)?standalone\/)(?:.*\/)?server\.js$/, browser: /(^|\/)(\.next\/static|public)\// },
  { name: "nuxt", entry: /^((?:.*\/)?\.output\/)server\/index\.mjs$/, browser: /(^|\/)public\// },
];

export class BundledServer {
  #directory;
  #browser;
  #marker;

  /** @param {(typeof FRAMEWORKS)[number]} framework @param {string} directory Ends with a slash. */
  constructor({ name, browser }, directory) {
    this.framework = name;
    this.#directory = directory;
    this.#browser = browser;
    this.#marker = `/node_modules/${name}/`;
  }

  /** @param {string} entry @param {(name: string) => boolean} isDependency */
  static of(entry, isDependency) {
    const framework = FRAMEWORKS.find((one) => isOwn(entry) && one.entry.test(entry) && isDependency(one.name));
    return framework && new BundledServer(framework, entry.replace(framework.entry, "$1"));
  }

  /** Whether the file belongs to the project's copy of the framework. @param {string} path */
  isTool(path) {
    return !path.startsWith(this.#directory) && `/${path}`.includes(this.#marker);
  }

  /** Whether the server's copy of the framework imports something that its build has left out. @param {string} importer @param {string} target */
  isLeftOut(importer, target) {
    return importer.startsWith(this.#directory) && importer.includes(this.#marker) && !target.startsWith(this.#directory);
  }

  /** @param {string} path */
  isForBrowsers(path) {
    return path.startsWith(this.#directory) && this.#browser.test(path.slice(this.#directory.length)) && !path.includes("/server/");
  }
}
