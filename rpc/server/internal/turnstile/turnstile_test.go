package turnstile

import (
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"
)

func TestAHandshakeThatGetsNoTurnIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate, begin := New(), time.Now()
		hello := gate.Pace(&tls.Config{}).GetConfigForClient
		gate <- struct{}{}
		if _, err := hello(nil); err == nil || time.Since(begin) != MaxWait {
			t.Errorf("after %v: %v", time.Since(begin), err)
		}
		time.AfterFunc(time.Second, func() { <-gate })
		for range 2 {
			if _, err := hello(nil); err != nil {
				t.Error(err)
			}
		}
	})
}
