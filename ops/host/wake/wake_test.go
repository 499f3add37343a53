package wake

import (
	"context"
	"testing"
	"time"
)

func TestNotificationsCoalesceAndNeverBlock(t *testing.T) {
	Signal(nil).Notify()
	s := NewSignal()
	s.Notify()
	s.Notify()
	if !s.Wait(t.Context()) {
		t.Fatal("the notification was lost")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if s.Wait(ctx) {
		t.Error("two notifications woke the receiver twice")
	}
	if Sleep(ctx, time.Hour) {
		t.Error("Sleep ignored its context")
	}
}
