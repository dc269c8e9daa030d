// Which packages of the toolchain's lock file a machine needs.

/** @typedef {{ os: string, cpu: string, libc: string, node: string }} Platform */
/** @typedef {{ optional?: boolean, os?: string[], cpu?: string[], libc?: string[], engines?: { node?: string } }} Entry */

/** @returns {Platform} */
export function currentPlatform() {
  const { header } = /** @type {{ header: { glibcVersionRuntime?: string } }} */ (process.report.getReport());
  return { os: process.platform, cpu: process.arch, libc: header.glibcVersionRuntime ? "glibc" : "musl", node: process.versions.node };
}

/** npm leaves out an optional package that needs another version of Node.js. The lock has ranges such as `^20.19.0 || >=22.12.0`. @param {Entry} entry @param {string} node */
function supports({ engines }, node) {
  return [...(engines?.node ?? ">=0").matchAll(/(\^|>=) *((\d+)[\d.]*)/g)].some(
    ([, operator, minimum, major]) => node.localeCompare(minimum, "en", { numeric: true }) >= 0 && (operator === ">=" || node.startsWith(`${major}.`)),
  );
}

/** The paths of the required packages, and of the platform's native ones. @param {{ packages: Record<string, Entry> }} lock @param {Platform} platform */
export function packagesFor({ packages }, { os, cpu, libc, node }) {
  const isNative = (/** @type {Entry} */ entry) => entry.os?.includes(os) && entry.cpu?.includes(cpu) && (entry.libc?.includes(libc) ?? true) && supports(entry, node);
  return Object.keys(packages).filter((path) => path && (!packages[path].optional || isNative(packages[path])));
}
