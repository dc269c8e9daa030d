package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

func connectedPair() (client, server *net.TCPConn) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return must(net.Dial("tcp", listener.Addr().String())).(*net.TCPConn), must(listener.Accept()).(*net.TCPConn)
}

func init() {
	checks["tcp-errors"] = func(say report) {
		err := errorOf(net.Dial("tcp", "127.0.0.1:1"))
		say(err, errors.Is(err, syscall.ECONNREFUSED))
		say(errors.Unwrap(errorOf(net.Listen("tcp", ":"+os.Getenv("PORT")))))
		client, server := connectedPair()
		defer client.Close()
		ok(client.SetReadDeadline(time.Now().Add(time.Millisecond)))
		say(errors.Unwrap(errorOf(client.Read(make([]byte, 1)))))
		ok(client.CloseWrite())
		say(server.Read(make([]byte, 1)))
		say(errors.Unwrap(errorOf(client.Write([]byte("x")))), server.Close(), errors.Unwrap(server.Close()))
	}
	// Connection pools test idle connections in this way.
	checks["tcp-peek"] = func(say report) {
		client, server := connectedPair()
		defer client.Close()
		must(server.Write([]byte("text")))
		ok(server.Close())
		first := make([]byte, 1)
		ok(must(client.SyscallConn()).Read(func(fd uintptr) bool {
			_, _, err := syscall.Recvfrom(int(fd), first, syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
			return err != syscall.EWOULDBLOCK
		}))
		say(string(first), string(must(io.ReadAll(client))))
	}
	checks["udp"] = func(say report) {
		server := must(net.ListenPacket("udp", ":0"))
		client := must(net.DialUDP("udp", nil, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: server.LocalAddr().(*net.UDPAddr).Port}))
		defer client.Close()
		buffer := make([]byte, 12)
		for _, text := range []string{"visits:1|c", "", strings.Repeat("long", 10_000)} {
			must(client.Write([]byte(text)))
			n, from, err := server.ReadFrom(buffer)
			must(server.WriteTo(bytes.ToUpper(buffer[:must(n, err)]), from))
			say(string(buffer[:must(client.Read(buffer))]), from.String() == client.LocalAddr().String())
		}
		ok(server.Close())
		must(client.Write(buffer))
		say(errors.Unwrap(errorOf(client.Read(buffer))))
	}
	checks["lookup"] = func(say report) {
		var failure *net.DNSError
		say(must(net.ResolveIPAddr("ip4", "localhost")), errors.As(errorOf(net.LookupHost("a..\xff")), &failure) && failure.IsNotFound)
	}
	checks["https"] = func(say report) {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			must(w.Write(must(io.ReadAll(r.Body))))
		}))
		server.EnableHTTP2 = true
		server.StartTLS()
		defer server.Close()
		sent := make([]byte, 1<<20)
		must(rand.Read(sent))
		response := must(server.Client().Post(server.URL, "", bytes.NewReader(sent)))
		say(response.Proto, bytes.Equal(must(io.ReadAll(response.Body)), sent), errors.Unwrap(errorOf(http.Get(server.URL))))
	}
	checks["ssl-cert-file"] = func(say report) {
		conn := must(tls.Dial("tcp", os.Getenv("REDIS_TLS"), &tls.Config{ServerName: "db"}))
		say(len(conn.ConnectionState().VerifiedChains), conn.Close())
	}
	checks["many-connections"] = func(say report) {
		var all sync.WaitGroup
		var clients []*net.TCPConn
		for range 300 {
			client, server := connectedPair()
			clients = append(clients, client)
			all.Go(func() { must(io.Copy(io.Discard, server)); server.Close() })
		}
		time.Sleep(time.Millisecond)
		for _, client := range clients {
			must(client.Write([]byte("x")))
			client.Close()
		}
		all.Wait()
		say("all ended")
	}
	podChecks["names"] = func(say report) {
		say(must(http.Get("http://my-app/checks")).Status)
		say(errorOf(net.LookupHost("absent.default.svc.cluster.local")))
		say(must(net.LookupAddr(must(net.LookupHost("my-app"))[0])))
		name, ports, err := net.DefaultResolver.LookupSRV(context.Background(), "https", "tcp", "kubernetes")
		say(name, ports[0].Target, ports[0].Port, err)
	}
	podChecks["address"] = func(say report) { say(must(must(net.InterfaceByName("eth0")).Addrs())) }
	podChecks["roots"] = func(say report) {
		// SSL_CERT_FILE replaces the default file, but the default directory is still read.
		want := x509.NewCertPool()
		want.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("SSL_CERT_FILE"))))
		say(want.AppendCertsFromPEM(must(os.ReadFile("/etc/ssl/certs/ca-certificates.crt"))), must(x509.SystemCertPool()).Equal(want))
	}
}
