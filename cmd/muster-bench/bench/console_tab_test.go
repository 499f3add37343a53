package bench

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestATabCountsAnUnansweredRefreshAndAsksAgain(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	// The page's own pause outlasts the measurement, so the first answer ends the polling.
	tab := &consoleTab{transport: &http.Transport{}, origin: server.URL, path: "/", cookie: &http.Cookie{Name: "login"}, pause: time.Hour}
	begin := time.Now()

	refreshes, err := tab.poll(t.Context(), 0, interval{begin, begin.Add(time.Minute)})

	if err != nil || refreshes != 1 || tab.unanswered != 1 {
		t.Fatalf("%d refreshes, %d unanswered, error %v; want one of each and no error", refreshes, tab.unanswered, err)
	}
}
