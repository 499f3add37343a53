package site

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

func TestFewLargeFormsAreReadAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		arrived := make(chan struct{})
		defer close(arrived)
		handler := New(Config{Guard: func(http.Handler) http.Handler {
			return http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/slow" {
					<-arrived
				}
			})
		}})
		post := func(path string, size int) int {
			answer := httptest.NewRecorder()
			handler.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, path, strings.NewReader(strings.Repeat("x", size))))
			return answer.Code
		}
		for range maxLargeForms {
			go post("/slow", smallFormBytes+1)
		}
		synctest.Wait()
		if small, large := post("/", smallFormBytes), post("/", smallFormBytes+1); small != http.StatusOK || large != http.StatusServiceUnavailable {
			t.Errorf("a small form gets %d, and a large one %d", small, large)
		}
	})
}
