// Probe reports what the standard library and common packages do. Its native build gives the expected results.
//
// GET /checks lists the checks, and GET /checks/NAME runs one. With an argument, it ends in the way that this names.
// `probe interpret DIRECTORY` is the interpreter of tests/frameworks/system.
package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/sirupsen/logrus"

	"services/interpreter"
)

// A check reports values, and panics at an unexpected error.
type (
	check  func(report)
	report func(...any)
)

var (
	checks = map[string]check{}
	// These have no native counterpart, and are not listed.
	podChecks = map[string]check{}
)

func must[T any](value T, err error) T {
	ok(err)
	return value
}

func ok(err error) {
	if err != nil {
		panic(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func runCheck(w http.ResponseWriter, r *http.Request) {
	var lines strings.Builder
	defer func() {
		if failure := recover(); failure != nil {
			http.Error(w, fmt.Sprintf("%s%v\n%s", &lines, failure, debug.Stack()), http.StatusInternalServerError)
		}
	}()
	run, found := checks[chi.URLParam(r, "name")]
	if !found {
		run = podChecks[chi.URLParam(r, "name")]
	}
	run(func(values ...any) { fmt.Fprintln(&lines, values...) })
	fmt.Fprint(w, &lines)
}

func end(how string) {
	switch how {
	case "exit":
		os.Exit(3)
	case "panic":
		panic("as requested")
	}
}

func main() {
	if len(os.Args) == 3 && os.Args[1] == "interpret" {
		interpreter.Run(os.Args[2])
		return
	}
	if len(os.Args) > 1 {
		end(os.Args[1])
		return
	}
	stopping, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	router := chi.NewRouter()
	router.Get("/checks", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, strings.Join(slices.Sorted(maps.Keys(checks)), " "))
	})
	router.Get("/checks/{name}", runCheck)
	router.Get("/until-stopped", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "waiting")
		ok(http.NewResponseController(w).Flush())
		<-stopping.Done()
		time.Sleep(500 * time.Millisecond)
		fmt.Fprintln(w, context.Cause(stopping))
	})
	server := &http.Server{Addr: ":" + os.Getenv("PORT"), Handler: router}
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			logrus.Fatal(err)
		}
	}()
	<-stopping.Done()
	ok(server.Shutdown(context.Background()))
	logrus.Info("stopped gracefully")
}
