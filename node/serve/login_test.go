package serve

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// adoptions has the adopted process of each user.
type adoptions map[uint32]int

func (a adoptions) AdoptSession(_ context.Context, uid uint32, pid int) error {
	a[uid] = pid
	return nil
}

func TestOnlyRootHasItsParentPutIntoAJob(t *testing.T) {
	self := int32(os.Getpid())
	for caller, want := range map[unix.Ucred]int{{Pid: self}: os.Getppid(), {Pid: self, Uid: 7}: 0, {Pid: 0}: 0, {Pid: 1}: 0} {
		adopted, mux, response := adoptions{}, http.NewServeMux(), httptest.NewRecorder()
		mux.Handle(sessionRoute, sessionHandler(adopted))
		ctx := context.WithValue(t.Context(), credentialsKey{}, &caller)
		mux.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodPost, "/sessions/7", nil))
		if adopted[7] != want || (response.Code == http.StatusNoContent) != (want != 0) {
			t.Errorf("%+v: status %d, adopted %v, want process %d", caller, response.Code, adopted, want)
		}
	}
}
