package server

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
)

const (
	// maxCallStreams and maxCallStreamsPerUser bound the buffers of streams. Further callers make ordinary calls.
	maxCallStreams        = 1024
	maxCallStreamsPerUser = 64
	// callStreamSlotWait is how long a new stream waits for a slot before it is refused.
	callStreamSlotWait = time.Second
)

// submitStreams returns the handler of call streams for SubmitJobs. The token that opens a stream only pays for its slot:
// each call is authenticated and authorised by its own headers, like an ordinary one.
func (s *Server) submitStreams(services *connect.Server) http.HandlerFunc {
	slots := rpc.NewSlots(maxCallStreams, maxCallStreamsPerUser)
	server := callstream.Server{Services: services, Procedure: apiv1connect.JobServiceSubmitJobsProcedure, Codec: rpc.BoundedBinaryCodec()}
	return func(w http.ResponseWriter, request *http.Request) {
		if request.ProtoMajor < 2 {
			http.Error(w, "a call stream needs HTTP/2", http.StatusHTTPVersionNotSupported)
			return
		}
		// A host acts as itself whatever token it sends, and calls on a stream do not see the connection's certificate.
		if request.TLS != nil && len(request.TLS.PeerCertificates) > 0 {
			http.Error(w, "call streams are for users, not for hosts", http.StatusForbidden)
			return
		}
		principal, err := s.guard.AuthenticateRequest(request)
		if err != nil {
			http.Error(w, errdetail.Sentence(err), http.StatusUnauthorized)
			return
		}
		waiting, cancel := context.WithTimeout(rpc.WithPrincipal(request.Context(), principal), callStreamSlotWait)
		release, err := slots.Acquire(waiting)
		cancel()
		if err != nil {
			http.Error(w, "too many call streams are open; make ordinary calls", http.StatusServiceUnavailable)
			return
		}
		defer release()
		// Drain stops the reading of calls, so that the HTTP server can shut down; so does the token's end. Calls that were read are answered.
		open, stop := s.guard.WhileTokenHolds(s.core.Serving, request.Header.Get("Authorization"))
		defer stop()
		defer context.AfterFunc(open, func() { request.Body.Close() })()
		server.Serve(w, request)
	}
}

// growStackForSubmissions gives ordinary submissions the saving that calls on a stream have.
func growStackForSubmissions(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == apiv1connect.JobServiceSubmitJobsProcedure {
			callstream.GrowStack()
		}
		next.ServeHTTP(w, request)
	})
}
