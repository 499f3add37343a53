package site

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
)

// pageTimeout bounds all calls of one page. The script waits a little longer.
const pageTimeout = 20 * time.Second

func (s *site) handlePage(serve page.Func) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		login, ok := page.LoginOf(r.Context())
		if !ok {
			s.write(w, r, frame{}, errorPage(connect.NewError(connect.CodeUnauthenticated, "you are not logged in")))
			return
		}
		_ = r.ParseForm() // The page gets a copy of the request, which would use the body up. A malformed form has no fields.
		request := page.Request{Login: login, HTTP: r, Clock: ui.Clock{Now: time.Now(), Zone: zoneOf(r)}}
		response, err := runPage(serve, request)
		if err != nil {
			response = errorPage(explainDenial(err, login.Viewer, r.Method))
			if response.Status == http.StatusServiceUnavailable && r.Method == http.MethodPost {
				response = unknownOutcomePage(err, request.HTTP)
			}
			if response.Status == http.StatusInternalServerError && r.Context().Err() == nil {
				s.Log.Warn("console page failed", "path", r.URL.Path, "error", err)
			}
		}
		if response.Redirect != "" {
			http.Redirect(w, r, response.Redirect, http.StatusSeeOther)
			return
		}
		if r.Header.Get(page.RefreshHeader) != "" && !response.Fragment {
			w.Header().Set(pauseHeader, strconv.FormatInt(s.updates.reserve(time.Now()).Milliseconds(), 10))
		}
		s.write(w, r, frame{login: login, peers: s.Peers()}, response)
	})
}

func runPage(serve page.Func, request page.Request) (page.Response, error) {
	ctx, cancel := context.WithTimeout(request.Context(), pageTimeout)
	defer cancel()
	request.HTTP = request.HTTP.WithContext(ctx)
	response, err := serve(&request)
	if err == nil {
		response.Body, err = ui.NameJobs(response.Body, request.JobNames)
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = connect.NewError(connect.CodeUnavailable, "the controllers did not answer in time")
	}
	return response, err
}
