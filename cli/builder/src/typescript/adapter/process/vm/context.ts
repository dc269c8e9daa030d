// A context of `node:vm`. The engine has one global object, so a script runs inside a `with` statement that takes its global
// names from the context's object. That separates variables, but is no isolation: the built-in classes are the program's own.

interface Binding {
  get: () => unknown;
  set: (value: unknown) => void;
}

type Evaluate = (code: string) => unknown;
type Sandbox = Record<PropertyKey, unknown>;

/** The globals of the language, as opposed to those of Node.js. */
const STANDARD = `AggregateError Array ArrayBuffer AsyncDisposableStack Atomics BigInt BigInt64Array BigUint64Array Boolean DataView Date DisposableStack Error EvalError
  FinalizationRegistry Float16Array Float32Array Float64Array Function Infinity Int16Array Int32Array Int8Array Intl Iterator JSON Map Math NaN Number Object Promise Proxy
  RangeError ReferenceError Reflect RegExp Set SharedArrayBuffer String SuppressedError Symbol SyntaxError TypeError URIError Uint16Array Uint32Array Uint8Array
  Uint8ClampedArray WeakMap WeakRef WeakSet WebAssembly decodeURI decodeURIComponent encodeURI encodeURIComponent escape eval isFinite isNaN parseFloat parseInt undefined unescape`.split(/\s+/);
const RESERVED = new Set(`arguments await break case catch class const continue debugger default delete do else enum eval export extends false finally for function if implements
  import in instanceof interface let new null package private protected public return static super switch this throw true try typeof var void while with yield`.split(/\s+/));
const DECLARES = /\b(var|let|const|class|function)\b/;
/** Only comments can precede the directive. */
const COMMENTS = /^(?:\s+|\/\/.*|\/\*[^]*?\*\/)*/;
/** The names that a script may assign. A string or a comment can add others. */
const ASSIGNED = /(?<![\w$.])[\w$]+(?=\s*=(?![=>]))|(?<=\bfor\s*\(\s*)[\w$]+(?=\s+(?:in|of)\b)/g;
const NAME = /(?<![\w$])[A-Za-z_$][\w$]*/g;

/** The arrow function gets the script's variables. Strict code cannot have `with`. */
const start = new Function("$eustonScope", "$eustonCode", "$eustonDeclare", "with ($eustonScope) return (() => eval($eustonCode))()");
const [ADAPTER_NAMES, PROLOGUE] = [["$eustonCode", "$eustonDeclare", "eval"], "void $eustonDeclare(function () { return eval(arguments[0]) });"];

function refuseCode(): never {
  throw new EvalError("Code generation from strings disallowed for this context");
}

/** Node.js gives a context a console without output. */
function standardGlobals(allowsStrings: boolean): Sandbox {
  const globals: Sandbox = Object.fromEntries(STANDARD.filter((name) => name in globalThis).map((name) => [name, Reflect.get(globalThis, name)]));
  globals.console = Object.fromEntries(Object.keys(console).map((name) => [name, () => {}]));
  return allowsStrings ? globals : { ...globals, eval: refuseCode, Function: new Proxy(Function, { apply: refuseCode, construct: refuseCode }) };
}

export class Context {
  /** The context's `globalThis`. */
  readonly #global: Sandbox;
  readonly #scope: object;
  readonly #sandbox: Sandbox;
  /** What scripts have declared with `let`, `const` and `class`. */
  readonly #lexical = new Map<PropertyKey, Binding>();
  /** An assignment to one of these must create it in the context. Reading another unknown name throws, as it should. */
  readonly #assigned = new Set<PropertyKey>();
  /** While a script starts, the names that its own declarations have not hidden. */
  #undeclared: Set<PropertyKey> | undefined;

  constructor(given: object, allowsStrings: boolean) {
    const [sandbox, standard] = [(this.#sandbox = given as Sandbox), standardGlobals(allowsStrings)];
    const get = (name: PropertyKey): unknown => {
      const value = Object.hasOwn(standard, name) && !(name in sandbox) ? standard[name] : sandbox[name];
      return value === sandbox ? this.#global : value;
    };
    const has = (name: PropertyKey): boolean => name in sandbox || Object.hasOwn(standard, name);
    const deleteProperty = (_: unknown, name: PropertyKey): boolean => Reflect.deleteProperty(sandbox, name) && delete standard[name];
    standard.globalThis = this.#global = new Proxy<Sandbox>(sandbox, {
      get: (_, name) => get(name),
      has: (_, name) => has(name),
      set: (_, name, value) => Reflect.set(sandbox, name, value),
      deleteProperty,
      ownKeys: () => [...new Set([...(Object.isExtensible(sandbox) ? Object.keys(standard) : []), ...Reflect.ownKeys(sandbox)])],
      getOwnPropertyDescriptor: (_, name) => Reflect.getOwnPropertyDescriptor(sandbox, name) ?? (Object.hasOwn(standard, name) && Object.isExtensible(sandbox) ? { value: standard[name], writable: true, configurable: true } : undefined),
    });
    this.#scope = new Proxy({}, {
      has: (_, name) => {
        if (this.#undeclared) return !ADAPTER_NAMES.includes(name as string) && Boolean(this.#undeclared.add(name));
        return has(name) || this.#lexical.has(name) || this.#assigned.has(name) || name in globalThis || name === "arguments";
      },
      get: (_, name) => (this.#undeclared || name === Symbol.unscopables ? undefined : this.#lexical.has(name) ? this.#lexical.get(name)?.get() : get(name)),
      set: (_, name, value) => (this.#lexical.has(name) ? (this.#lexical.get(name)?.set(value), true) : Reflect.set(sandbox, name, value)),
      deleteProperty,
    });
  }

  /** Moves the declarations of a script into the context, before its first statement. `evaluate` runs code in the script's scope. */
  #declare(code: string, evaluate: Evaluate, isStrict: boolean): void {
    const names = DECLARES.test(code) ? [...new Set(code.match(NAME))].filter((name) => !RESERVED.has(name) && !ADAPTER_NAMES.includes(name)) : [];
    evaluate(names.map((name) => `try{${name}}catch{}`).join(""));
    const declared = names.filter((name) => !this.#undeclared?.has(name));
    const repeated = declared.find((name) => this.#lexical.has(name));
    if (repeated) throw new SyntaxError(`Identifier '${repeated}' has already been declared`);
    for (const name of declared) {
      const binding = evaluate(`({ get: () => ${name}, set: ($eustonValue) => void (${name} = $eustonValue) })`) as Binding;
      let value;
      try {
        value = binding.get();
      } catch {
        // Only `var` and `function` have a value this early.
        this.#lexical.set(name, binding);
        continue;
      }
      if (value === undefined) this.#assigned.add(name);
      else Reflect.set(this.#sandbox, name, value);
      // Without its own variable, the script uses the context's. Strict code cannot delete one.
      if (!isStrict) evaluate(`delete ${name}`);
      else {
        binding.set(this.#global[name]);
        Reflect.defineProperty(this.#sandbox, name, { ...binding, enumerable: true, configurable: true });
      }
    }
  }

  /** Returns the value of the script's last statement. */
  run(code: string): unknown {
    const isStrict = /^(["'])use strict\1/.test(code.slice(COMMENTS.exec(code)?.[0].length));
    if (!isStrict) for (const name of code.match(ASSIGNED) ?? []) this.#assigned.add(name);
    const declare = (evaluate: Evaluate): void => {
      this.#declare(code, evaluate, isStrict);
      this.#undeclared = undefined;
    };
    this.#undeclared = new Set();
    try {
      return start.call(this.#global, this.#scope, `${isStrict ? '"use strict";' : ""}${PROLOGUE}${code.replace(/^#!/, "//")}`, declare);
    } finally {
      this.#undeclared = undefined;
    }
  }
}
