package main

import (
	"net/http/httptest"
	"testing"
)

func TestGreeting(t *testing.T) {
	t.Setenv("GREETING", "Hi")
	response := httptest.NewRecorder()
	routes(nil).ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
	if body := response.Body.String(); body != "Hi, world!\n" {
		t.Errorf("got %q", body)
	}
}
