// The host's functions, as the canonical ABI lowers them. No handle is 0.

package syscall

//go:wasmimport euston:process/readiness@0.1.0 watch
func readinessWatch(pollable, token uint32)

//go:wasmimport euston:process/signals@0.1.0 stopping
func stopping() uint32

//go:wasmimport wasi:io/error@0.2.12 [resource-drop]error
func dropError(self uint32)

//go:wasmimport wasi:io/poll@0.2.12 [method]pollable.ready
func pollableReady(self uint32) bool

//go:wasmimport wasi:io/poll@0.2.12 [resource-drop]pollable
func dropPollable(self uint32)

//go:wasmimport wasi:io/streams@0.2.12 [method]input-stream.read
//go:noescape
func inputRead(self uint32, n uint64, r *result)

//go:wasmimport wasi:io/streams@0.2.12 [method]input-stream.subscribe
func inputSubscribe(self uint32) uint32

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]input-stream
func dropInput(self uint32)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.check-write
//go:noescape
func outputCheckWrite(self uint32, r *result)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.write
//go:noescape
func outputWrite(self uint32, p *byte, n uint32, r *result)

//go:wasmimport wasi:io/streams@0.2.12 [method]output-stream.subscribe
func outputSubscribe(self uint32) uint32

//go:wasmimport wasi:io/streams@0.2.12 [resource-drop]output-stream
func dropOutput(self uint32)

//go:wasmimport wasi:sockets/instance-network@0.2.12 instance-network
func instanceNetwork() uint32

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.12 resolve-addresses
//go:noescape
func lookupStart(network uint32, name string, r *result)

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.12 [method]resolve-address-stream.resolve-next-address
//go:noescape
func lookupNext(self uint32, r *result)

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.12 [method]resolve-address-stream.subscribe
func lookupSubscribe(self uint32) uint32

//go:wasmimport wasi:sockets/ip-name-lookup@0.2.12 [resource-drop]resolve-address-stream
func dropLookup(self uint32)

//go:wasmimport wasi:sockets/tcp-create-socket@0.2.12 create-tcp-socket
//go:noescape
func tcpCreate(family uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.start-bind
//go:noescape
func tcpStartBind(self, network, a, b, c, d, e, f, g, h, i, j, k, l uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.start-connect
//go:noescape
func tcpStartConnect(self, network, a, b, c, d, e, f, g, h, i, j, k, l uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.finish-bind
//go:noescape
func tcpFinishBind(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.finish-connect
//go:noescape
func tcpFinishConnect(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.start-listen
//go:noescape
func tcpStartListen(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.finish-listen
//go:noescape
func tcpFinishListen(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.accept
//go:noescape
func tcpAccept(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.local-address
//go:noescape
func tcpLocalAddress(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.remote-address
//go:noescape
func tcpRemoteAddress(self uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.subscribe
func tcpSubscribe(self uint32) uint32

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.set-listen-backlog-size
//go:noescape
func tcpSetBacklog(self uint32, n uint64, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [method]tcp-socket.shutdown
//go:noescape
func tcpShutdown(self, how uint32, r *result)

//go:wasmimport wasi:sockets/tcp@0.2.12 [resource-drop]tcp-socket
func dropTCP(self uint32)

//go:wasmimport wasi:sockets/udp-create-socket@0.2.12 create-udp-socket
//go:noescape
func udpCreate(family uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]udp-socket.start-bind
//go:noescape
func udpStartBind(self, network, a, b, c, d, e, f, g, h, i, j, k, l uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]udp-socket.stream
//go:noescape
func udpStream(self, hasPeer, a, b, c, d, e, f, g, h, i, j, k, l uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]udp-socket.finish-bind
//go:noescape
func udpFinishBind(self uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]udp-socket.local-address
//go:noescape
func udpLocalAddress(self uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]udp-socket.remote-address
//go:noescape
func udpRemoteAddress(self uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [resource-drop]udp-socket
func dropUDP(self uint32)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]incoming-datagram-stream.receive
//go:noescape
func incomingReceive(self uint32, n uint64, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]incoming-datagram-stream.subscribe
func incomingSubscribe(self uint32) uint32

//go:wasmimport wasi:sockets/udp@0.2.12 [resource-drop]incoming-datagram-stream
func dropIncoming(self uint32)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]outgoing-datagram-stream.check-send
//go:noescape
func outgoingCheckSend(self uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]outgoing-datagram-stream.send
//go:noescape
func outgoingSend(self uint32, datagram *result, n uint32, r *result)

//go:wasmimport wasi:sockets/udp@0.2.12 [method]outgoing-datagram-stream.subscribe
func outgoingSubscribe(self uint32) uint32

//go:wasmimport wasi:sockets/udp@0.2.12 [resource-drop]outgoing-datagram-stream
func dropOutgoing(self uint32)
