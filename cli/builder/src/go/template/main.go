// The application. Any router or framework can replace ServeMux.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
)

func routes(db *sql.DB) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s, world!\n", os.Getenv("GREETING"))
	})
	mux.HandleFunc("POST /visits", func(w http.ResponseWriter, r *http.Request) {
		const query = "INSERT INTO counters (name, count) VALUES (?, 1) ON CONFLICT (name) DO UPDATE SET count = count + 1 RETURNING count"
		var count int
		if err := db.QueryRowContext(r.Context(), query, "visits").Scan(&count); err != nil {
			log.Print(err)
			http.Error(w, "cannot count the visit", http.StatusInternalServerError)
			return
		}
		log.Printf("counted visit %d", count)
		fmt.Fprintf(w, "Visit %d\n", count)
	})
	return mux
}

func main() {
	stopping, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// `euston deploy` adds this driver. All replicas share the database, and it outlives them.
	db, err := sql.Open("euston", "default")
	if err != nil {
		log.Fatal(err)
	}

	server := &http.Server{Addr: ":" + cmp.Or(os.Getenv("PORT"), "8080"), Handler: routes(db)}
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	if err := server.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
}
