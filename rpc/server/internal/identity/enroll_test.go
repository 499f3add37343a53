package identity

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

func TestEnrollmentsAreBoundedInSizeAndNumber(t *testing.T) {
	entered, release := make(chan struct{}), make(chan struct{})
	handler := LimitEnrollments(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == apiv1connect.EnrollmentServiceEnrollProcedure {
			entered <- struct{}{}
			<-release
		}
	}))
	post := func(ctx context.Context, path string, body io.Reader) int {
		recorder := httptest.NewRecorder()
		handler.ServeHTTP(recorder, httptest.NewRequestWithContext(ctx, http.MethodPost, path, body))
		return recorder.Code
	}
	const authority = apiv1connect.EnrollmentServiceGetAuthorityProcedure
	if code := post(t.Context(), authority, bytes.NewReader(make([]byte, maxEnrollmentBytes+1))); code != http.StatusBadRequest {
		t.Errorf("a large request got %d", code)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer close(release)
	for range maxEnrollments {
		running.Go(func() { post(t.Context(), apiv1connect.EnrollmentServiceEnrollProcedure, nil) })
		<-entered
	}
	impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if code := post(impatient, authority, nil); code != http.StatusServiceUnavailable {
		t.Errorf("one enrolment too many got %d", code)
	}
	if code := post(t.Context(), apiv1connect.JobServiceListJobsProcedure, nil); code != http.StatusOK {
		t.Errorf("another call got %d", code)
	}
}
