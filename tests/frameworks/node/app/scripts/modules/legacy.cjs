exports.__esModule = true;
exports.default = "default";
exports.named = "named";
exports.isSloppy = (function () {
  return this === globalThis;
})();
