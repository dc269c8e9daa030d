package main

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"
	_ "github.com/go-sql-driver/mysql"
	"github.com/gomodule/redigo/redis"
	"github.com/gorilla/websocket"
	"github.com/jackc/pgx/v4"
	"github.com/mattn/go-isatty"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func init() {
	ctx := context.Background()
	checks["grpc"] = func(say report) {
		server, states, listener := grpc.NewServer(), health.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
		grpc_health_v1.RegisterHealthServer(server, states)
		go server.Serve(listener)
		defer server.Stop()
		conn := must(grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		client := grpc_health_v1.NewHealthClient(conn)
		say(errorOf(client.Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: "absent"})))
		stream := must(client.Watch(ctx, &grpc_health_v1.HealthCheckRequest{}))
		say(must(stream.Recv()).Status)
		states.Shutdown()
		say(must(stream.Recv()).Status)
	}
	checks["websocket"] = func(say report) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			conn := must(new(websocket.Upgrader).Upgrade(w, r, nil))
			defer conn.Close()
			kind, message, err := conn.ReadMessage()
			ok(conn.WriteMessage(kind, must(message, err)))
			ok(conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseGoingAway, "bye")))
		}))
		defer server.Close()
		conn, _, err := websocket.DefaultDialer.Dial("ws://"+server.Listener.Addr().String(), nil)
		defer must(conn, err).Close()
		ok(conn.WriteMessage(websocket.TextMessage, []byte("hi")))
		say(conn.ReadMessage())
		say(conn.ReadMessage())
	}
	checks["postgres"] = func(say report) {
		conn := must(pgx.Connect(ctx, os.Getenv("POSTGRES")))
		defer conn.Close(ctx)
		var text string
		var hasTLS bool
		ok(conn.QueryRow(ctx, "SELECT repeat($1, 100000), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", "ab").Scan(&text, &hasTLS))
		say(len(text), hasTLS, errorOf(conn.Exec(ctx, "SELECT 1 / 0")))
	}
	checks["redis"] = func(say report) {
		conn := must(redis.DialURL(os.Getenv("REDIS")))
		defer conn.Close()
		say(conn.Do("SET", "key", "text"))
		say(conn.Do("INCR", "key"))
	}
	// The driver's files for Linux replace a pooled connection that the server has closed.
	checks["mysql"] = func(say report) {
		db := must(sql.Open("mysql", os.Getenv("MYSQL")))
		defer db.Close()
		var first, second int
		other := must(db.Conn(ctx))
		defer other.Close()
		ok(db.QueryRow("SELECT CONNECTION_ID()").Scan(&first))
		must(other.ExecContext(ctx, fmt.Sprint("KILL ", first)))
		for left := 1; left > 0; {
			ok(other.QueryRowContext(ctx, "SELECT COUNT(*) FROM information_schema.processlist WHERE id = ?", first).Scan(&left))
		}
		say(db.QueryRow("SELECT CONNECTION_ID()").Scan(&second), first != second)
	}
	checks["prometheus"] = func(say report) {
		response := httptest.NewRecorder()
		promhttp.Handler().ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
		say(response.Code, strings.Contains(response.Body.String(), "\ngo_goroutines "))
	}
	checks["isatty"] = func(say report) { say(isatty.IsTerminal(os.Stdin.Fd())) }
	checks["fsnotify"] = func(say report) {
		dir, watcher := must(os.MkdirTemp("", "probe")), must(fsnotify.NewWatcher())
		defer os.RemoveAll(dir)
		next := func() {
			select {
			case event := <-watcher.Events:
				say(event.Op, filepath.Base(event.Name))
			case <-time.After(time.Minute):
				panic("no event")
			}
		}
		say(watcher.Add(dir), watcher.Add("/absent"))
		ok(os.WriteFile(dir+"/config", []byte("a"), 0o600))
		next()
		next()
		ok(os.Remove(dir + "/config"))
		next()
		say(watcher.Close())
	}
}
