// Download sends as many parts of 64 KiB as the query names, over TLS, for benchmarks.
package main

import (
	"cmp"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
)

func send(w http.ResponseWriter, r *http.Request) {
	parts, _ := strconv.Atoi(r.URL.RawQuery)
	part := make([]byte, 64<<10)
	w.Header().Set("Content-Length", strconv.Itoa(parts*len(part)))
	for range parts {
		if _, err := w.Write(part); err != nil {
			return
		}
	}
}

func main() {
	listener, err := net.Listen("tcp", ":"+cmp.Or(os.Getenv("PORT"), "8080"))
	if err != nil {
		log.Fatal(err)
	}
	// This server has a certificate of its own.
	server := httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(send)}}
	server.StartTLS()
	select {}
}
