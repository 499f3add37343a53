package site

import (
	"context"
	"log/slog"
	"net/http"

	"github.com/muster-hpc/muster/ops/console/internal/page"
)

// Config is what the pages need from the controller that serves them.
type Config struct {
	Areas []page.Area
	// Guard wraps the pages. It authenticates, checks POST forms against CSRF, and stores the result with page.WithLogin.
	// It answers 401 without a login, and 503 with the header "Muster-Console: no-quorum" if there is no quorum to check the login.
	Guard func(pages http.Handler) http.Handler
	// Peers returns the other controllers that serve a console. It must not block.
	Peers func() []Peer
	Log   *slog.Logger
}

// Peer is the console of another controller.
type Peer struct{ Name, URL string }

// maxFormBytes is far above the largest form, which has a reason and a list of nodes.
const maxFormBytes = 256 << 10

// At most maxLargeForms that may exceed smallFormBytes are served at a time, because the login form is read before anybody is known.
const smallFormBytes, maxLargeForms = 16 << 10, 64

// contentSecurityPolicy allows only the console's own files. The script's one Trusted Types policy parses the console's own answers.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types muster"

type site struct {
	Config
	assets  *assets
	updates pacer
}

type assetsKey struct{}

// New returns the handler of the whole console.
func New(config Config) http.Handler {
	s := &site{Config: config, assets: newAssets(config.Areas)}
	pages := http.NewServeMux()
	for _, area := range config.Areas {
		for _, route := range area.Routes {
			pages.Handle(route.Pattern, s.handlePage(route.Serve))
		}
	}
	pages.Handle("GET "+jumpPath, s.handlePage(jump))
	pages.Handle("/", s.handlePage(refuseUnknownPath))

	root := http.NewServeMux()
	root.Handle("GET "+assetsPath, s.assets)
	root.Handle("/", config.Guard(pages))
	largeForms := make(chan struct{}, maxLargeForms)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setSecurityHeaders(w.Header())
		if r.Method == http.MethodPost && (r.ContentLength < 0 || r.ContentLength > smallFormBytes) {
			select {
			case largeForms <- struct{}{}:
				defer func() { <-largeForms }()
			default:
				http.Error(w, "the console is reading too many large forms; nothing was changed, try again in a moment", http.StatusServiceUnavailable)
				return
			}
		}
		r = r.WithContext(context.WithValue(r.Context(), assetsKey{}, s.assets))
		r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
		root.ServeHTTP(w, r)
	})
}

func refuseUnknownPath(r *page.Request) (page.Response, error) {
	return page.Response{}, page.NotFound("the console has no page " + r.HTTP.URL.Path)
}

// setSecurityHeaders leaves out Strict-Transport-Security, which would bind every other port of the controller's host too.
func setSecurityHeaders(header http.Header) {
	header.Set("Content-Security-Policy", contentSecurityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("X-Frame-Options", "DENY")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
}
