// Imports of host interfaces, such as "fermyon:spin/sqlite@2.0.0", are not bundled.
export default { external: [/^[\w-]+:.+@\d/], transform: { target: "es2023" } };
