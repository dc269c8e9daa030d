// `node:net`.

import { BlockList } from "#std/net/block-list.js";
import * as defaults from "#std/net/defaults.js";
import { SocketAddress } from "#std/net/socket-address.js";
import { callable } from "../../node/callable.ts";
import { isIP } from "../network/addresses.ts";
import { connectArguments } from "../network/connect-options.ts";
import { Server } from "../network/server.ts";
import { Socket } from "../network/socket.ts";

const PublicSocket = callable(Socket);

function connect(...args: unknown[]): Socket {
  const [options] = connectArguments(args);
  const socket = new Socket(options);
  return (options.timeout ? socket.setTimeout(options.timeout) : socket).connect(...args);
}

export default {
  ...defaults,
  Socket: PublicSocket,
  Stream: PublicSocket,
  connect,
  createConnection: connect,
  Server: callable(Server),
  createServer: (...args: unknown[]): Server => new Server(...args),
  BlockList,
  SocketAddress,
  isIP,
  isIPv4: (text: unknown): boolean => isIP(text) === 4,
  isIPv6: (text: unknown): boolean => isIP(text) === 6,
};
