// Front is an HTTP server that calls the gRPC health service at $BACKEND, over one connection.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	stopping, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	backend, err := grpc.NewClient(os.Getenv("BACKEND"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer backend.Close()

	http.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "front") })
	http.HandleFunc("GET /call", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		response, err := health.NewHealthClient(backend).Check(ctx, &health.HealthCheckRequest{})
		if response.GetStatus() != health.HealthCheckResponse_SERVING {
			http.Error(w, fmt.Sprint(response.GetStatus(), ": ", err), http.StatusBadGateway)
			return
		}
		fmt.Fprintln(w, response.GetStatus())
	})

	server := &http.Server{Addr: ":" + cmp.Or(os.Getenv("PORT"), "8080")}
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	if err := server.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
	log.Print("stopped gracefully")
}
