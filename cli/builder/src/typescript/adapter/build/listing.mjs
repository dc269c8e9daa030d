// The project's files, as the CLI has chosen them for the image.

import { existsSync, readFileSync } from "node:fs";
import { dirname } from "node:path";
import { BuildError } from "./report.mjs";
import { isOwn } from "./sources.mjs";

export const LISTING = ".euston/files.json";

export class Listing {
  #chosen;
  #excluded;
  #isEnforced;

  /**
   * @param {{ files: string[], directories?: string[], optional?: string[], excluded?: Record<string, string> }} lists
   * `optional` are the files that stay only if an importer cannot load without them. `excluded` has a reason for each file or directory.
   * @param {boolean} isEnforced Whether an import of an excluded file fails.
   */
  constructor({ files, directories = [], optional = [], excluded = {} }, isEnforced) {
    this.files = files;
    this.directories = directories;
    this.optional = new Set(optional);
    this.#chosen = new Set(files);
    this.#excluded = new Map(Object.entries(excluded));
    this.#isEnforced = isEnforced;
  }

  /** @param {boolean} isEnforced */
  static read(isEnforced) {
    if (!existsSync(LISTING)) throw new BuildError(`${LISTING} does not exist; \`euston deploy\` writes this list of the project's files before it runs the adapter`);
    try {
      const lists = JSON.parse(readFileSync(LISTING, "utf8"));
      if (!Array.isArray(lists.files)) throw new Error("it has no list `files`");
      return new Listing(lists, isEnforced);
    } catch (error) {
      throw new BuildError(`${LISTING} is not valid: ${/** @type {Error} */ (error).message}`);
    }
  }

  /** Why the CLI has left out a file of the project, if it has. @param {string} path Relative to the project, without links. */
  whyLeftOut(path) {
    if (!isOwn(path) || this.#chosen.has(path)) return undefined;
    while (!this.#excluded.has(path) && dirname(path) !== path) path = dirname(path);
    return this.#excluded.get(path);
  }

  /** Why the image must not have a file in any form, if it must not. @param {string} path */
  whyRefused(path) {
    return this.#isEnforced ? this.whyLeftOut(path) : undefined;
  }
}
