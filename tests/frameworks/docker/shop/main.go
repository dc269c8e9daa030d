// Shop is the service of docs/guides/docker.md. Its response depends on a flag, a variable and a file.
package main

import (
	"flag"
	"log"
	"net/http"
	"os"
	"text/template"
)

func main() {
	hour := flag.Int("closes", 0, "the closing hour")
	flag.Parse()
	page := template.Must(template.ParseFiles("web/home.txt"))
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		if err := page.Execute(w, map[string]any{"Hour": *hour, "Currency": os.Getenv("CURRENCY")}); err != nil {
			log.Print(err)
		}
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
