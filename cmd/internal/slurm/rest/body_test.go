package rest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

func TestOnlyLargeBodiesWaitForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := rpc.NewSlots(1, 1)
		read := func(size int) (*pacedBody, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			body := &pacedBody{ReadCloser: io.NopCloser(bytes.NewReader(make([]byte, size))), ctx: ctx, slots: slots}
			_, err := io.ReadAll(body)
			return body, err
		}
		first, err := read(2 * smallBodyBytes)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := read(smallBodyBytes); err != nil {
			t.Errorf("a small body: %v", err)
		}
		if _, err := read(2 * smallBodyBytes); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a second large body: %v", err)
		}
		first.releaseSlot()
		if _, err := read(2 * smallBodyBytes); err != nil {
			t.Errorf("a large body after the first: %v", err)
		}
	})
}
