// The client side of `node:tls`, over any duplex stream. The host does the cryptography.

import type { Negotiated, Session } from "euston:process/tls@0.1.0";
import type { Duplex } from "node:stream";
import type { SecureContextOptions } from "node:tls";
import { codedError, type Done } from "../../node/http-message.ts";
import { missing } from "../../node/missing.ts";
import { type Certificate, checkServerIdentity, describeCertificate } from "../network/certificate.ts";
import { connectArguments, type Options as SocketOptions } from "../network/connect-options.ts";
import { defaults, SecureContext, systemRoots, tlsError } from "../network/secure-context.ts";
import { type Detour, Socket } from "../network/socket.ts";

interface Options extends SocketOptions, SecureContextOptions {
  socket?: Duplex;
  servername?: string;
  secureContext?: SecureContext;
  ALPNProtocols?: string[];
  checkServerIdentity?: typeof checkServerIdentity;
}

const PART_BYTES = 65_536;
const Server = missing("a TLS server", "the gateway terminates TLS");

class TLSSocket extends Socket {
  readonly encrypted = true;
  authorized = false;
  authorizationError: string | null = null;
  alpnProtocol: string | false | null = null;
  secureConnecting = true;
  servername: string | false = false;
  /** http2-wrapper, which got imports, takes an internal class of Node.js from here while it loads. */
  declare _handle?: object;
  readonly #options: Options;
  readonly #transport: Duplex & Partial<Omit<Socket, keyof Duplex>>;
  readonly #verifies: boolean;
  #name = "";
  /** It wraps a stream, and has not begun the handshake. */
  #isIdle: boolean;
  #session: Session | undefined;
  #negotiated: Negotiated | undefined;
  #hasEnded = false;
  /** Waits until the peer is verified. */
  #held: (() => void) | undefined;

  constructor(transport?: Duplex, options: Options = {}) {
    super(options);
    if (options.isServer) Server();
    this.#options = options;
    this.#verifies = (options.rejectUnauthorized ?? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== "0") !== false;
    this.#transport = transport ?? new Socket({ ...options, signal: undefined, allowHalfOpen: true });
    this.#isIdle = Boolean(transport);
    if (transport && !(transport instanceof Socket)) this._handle = { _parentWrap: { constructor: missing("JSStreamSocket") } };
  }

  /** As in Node.js, the handshake on a given stream begins with this call or with the first write. */
  _start(): void {
    if (this.#isIdle && !this.destroyed) this.#begin(this.#options.host || this.#transport._host, () => {});
  }

  /** Drivers that call `_start` ask this for the result of the verification. */
  get ssl(): { verifyError(): Error | null } {
    return { verifyError: () => (this.authorized ? null : codedError("NOT_VERIFIED", "the peer's certificate is not verified")) };
  }

  override connect(...args: unknown[]): this {
    const [options, listener] = connectArguments(args);
    if (listener) this.once("connect", listener);
    this.#begin(options.host, () => (this.#transport as Socket).connect(options));
    return this;
  }

  #begin(host: string | undefined, open: () => void): void {
    const [transport, options] = [this.#transport, this.#options];
    this.#isIdle = false;
    this.servername = options.servername || false;
    this.#name = options.servername || host || "localhost";
    // The name is checked afterwards, because Node.js's rules differ from the host's, and a program can replace them.
    this.#session = (options.secureContext ?? new SecureContext(options)).connect(this.#name, this.#verifies ? "chain" : "nothing", options.ALPNProtocols ?? []);
    try {
      open();
    } catch (error) {
      this.destroy();
      throw error;
    }
    const onConnect = (): void => {
      const { remoteAddress, remotePort, remoteFamily, localAddress, localPort, localFamily } = transport;
      Object.assign(this, { connecting: false, pending: false, remoteAddress, remotePort, remoteFamily, localAddress, localPort, localFamily });
      this.#receive(new Uint8Array());
    };
    // After STARTTLS, the earlier readers must not get ciphertext, and it must not be decoded as text.
    transport.removeAllListeners("data").removeAllListeners("readable");
    Object.assign((transport as { _readableState?: object })._readableState ?? {}, { decoder: null, encoding: null });
    transport.allowHalfOpen = true;
    transport.on("data", (bytes: Buffer) => this.#receive(bytes)).on("end", () => this.#end()).on("error", (error) => (this.connecting ? this._failToConnect(error) : this._detour || this.destroy(error)));
    transport.on("close", () => this.#hasEnded || this.destroy()).on("lookup", (...args) => this.emit("lookup", ...args)).resume();
    this.connecting = Boolean(transport.connecting);
    if (this.connecting) transport.once("connect", () => (onConnect(), this.emit("connect"), this.emit("ready")));
    else if (transport.destroyed) this.#end();
    else onConnect();
  }

  #receive(bytes: Uint8Array): void {
    const session = this.#session;
    if (!session || this.#hasEnded) return;
    if (bytes.length > PART_BYTES) return this.#receive(bytes.subarray(0, PART_BYTES)), this.#receive(bytes.subarray(PART_BYTES));
    let progress;
    try {
      progress = session.receive(bytes);
    } catch (error) {
      if (this.#transport.writable) this.#transport.write(session.close());
      const failure: NodeJS.ErrnoException = tlsError(error);
      return void (failure.code === "UNABLE_TO_VERIFY_LEAF_SIGNATURE" ? this._failToConnect(failure) : this.destroy(failure));
    }
    if (progress.ciphertext.length > 0 && this.#transport.writable) this.#transport.write(progress.ciphertext);
    if (this.secureConnecting && !progress.isHandshaking) this.#secure(session);
    if (this.destroyed) return;
    if (progress.plaintext.length > 0 && !this._deliver(progress.plaintext)) this.#transport.pause();
    if (progress.isClosed) this.#end();
  }

  #secure(session: Session): void {
    this.#negotiated = session.describe();
    try {
      const mismatch = this.#verifies && (this.#options.checkServerIdentity ?? tls.checkServerIdentity)(this.#name, this.getPeerCertificate() as Certificate);
      if (mismatch) throw mismatch;
    } catch (error) {
      return void this.destroy(error as Error);
    }
    this.authorized = this.#verifies;
    if (!this.#verifies) this.authorizationError = "NOT_VERIFIED";
    this.alpnProtocol = this.#negotiated?.alpn ?? false;
    this.secureConnecting = false;
    this.emit("secureConnect");
    this.emit("secure");
    this.#resume();
  }

  #resume(): void {
    const held = this.#held;
    this.#held = undefined;
    held?.();
  }

  #end(): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    if (this.secureConnecting) this.destroy(codedError("ECONNRESET", "Client network socket disconnected before secure TLS connection was established"));
    else this._deliver(undefined);
  }

  /** The host then makes and verifies the connection. */
  override _takeDetour(detour: Detour): void {
    this.#session?.[Symbol.dispose]();
    this.#session = undefined;
    this.#hasEnded = true;
    this.#transport.destroy();
    this.secureConnecting = false;
    super._takeDetour(detour);
    this.#resume();
  }

  override _read(): void {
    if (this._detour) super._read();
    else if (!this.#isIdle) this.#transport.resume();
  }

  override _noteWriter(): void {
    this.#transport._noteWriter?.();
  }

  override _write(bytes: Uint8Array, _: string, done: Done): void {
    if (this._detour) return super._write(bytes, "", done);
    try {
      this._start();
    } catch (error) {
      return done(error as Error);
    }
    if (!this.#session) return done(codedError("ERR_SOCKET_CLOSED", "Socket is closed"));
    if (this.secureConnecting) return void (this.#held = () => this._write(bytes, "", done));
    const part = bytes.subarray(0, PART_BYTES);
    this._timer?.refresh();
    this._bytesDispatched += part.length;
    try {
      this.#transport.write(this.#session.send(part), (error) => (error || bytes.length <= PART_BYTES ? done(error) : this._write(bytes.subarray(PART_BYTES), "", done)));
    } catch (error) {
      done(tlsError(error));
    }
  }

  override _final(done: Done): void {
    if (!this.#session || !this.#transport.writable) return done();
    if (this.secureConnecting) return void (this.#held = () => this._final(done));
    // A peer that has ended may be gone, which is no error.
    if (!this.#hasEnded) this.#transport.write(this.#session.close());
    this.#transport.end(() => done());
  }

  override _destroy(error: Error | null, done: Done): void {
    this.#session?.[Symbol.dispose]();
    this.#session = undefined;
    this.#transport.destroy();
    super._destroy(error, done);
    this.#resume();
  }

  getPeerCertificate(): Certificate | object {
    const der = this.#negotiated?.certificates[0];
    // The peer can send any further certificates, so a pin on one of them would not hold.
    return der ? Object.defineProperty(describeCertificate(der), "issuerCertificate", { get: missing("issuerCertificate", "trust an issuer with the option ca") }) : {};
  }

  getProtocol(): string | null {
    return this.#negotiated?.version ?? null;
  }

  getCipher(): object | undefined {
    return this.#negotiated && { name: this.#negotiated.cipher, standardName: this.#negotiated.cipher, version: this.#negotiated.version };
  }

  /** A program cannot pass a session to the host, so it always checks the peer. */
  isSessionReused(): boolean {
    return false;
  }

  getSession(): undefined {
    return undefined;
  }

  /** The host never renegotiates. */
  disableRenegotiation(): void {}

  override setKeepAlive(isEnabled?: boolean, delay?: number): this {
    return this.#transport.setKeepAlive?.(isEnabled, delay), this;
  }

  override ref(): this {
    return this.#transport.ref?.(), this;
  }

  override unref(): this {
    return this.#transport.unref?.(), this;
  }
}

function connect(...args: unknown[]): TLSSocket {
  const [options, listener] = connectArguments(args) as [Options, (() => void)?];
  const socket = new TLSSocket(options.socket, options);
  socket._start();
  if (listener) socket.once("secureConnect", listener);
  if (options.timeout) socket.setTimeout(options.timeout);
  return options.socket ? socket : socket.connect(options);
}

const tls = Object.assign(defaults, {
  TLSSocket,
  SecureContext,
  Server,
  connect,
  checkServerIdentity,
  createServer: Server,
  createSecureContext: (options?: SecureContextOptions) => new SecureContext(options),
});
Object.defineProperty(tls, "rootCertificates", { get: () => systemRoots().match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [] });

export default tls;
