package bench

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// The console's script pauses longer after a slow answer. These are its PAUSE_PER_ANSWER_MS, MAX_PAUSE_MS and RETRY_MS.
const (
	pausePerAnswer = 9
	maxSlowPause   = 10 * time.Second
	retryPause     = 2 * time.Second
)

var livePattern = regexp.MustCompile(`data-live="(\d+)"`)

// consoleTab is a browser tab on another machine: it asks as the console's script does, and neither decompresses nor draws updates.
type consoleTab struct {
	transport *http.Transport
	origin    string
	cookie    *http.Cookie
	path      string
	// pause is the page's least time between updates; 0 if it has none.
	pause     time.Duration
	entityTag string
	// pacedPause is the pause that the controller last asked for.
	pacedPause time.Duration
	// unanswered counts the refreshes that the cluster could not answer.
	unanswered int
}

// logIn opens a tab for each user. The tabs are spread over the controllers and over the pages that update live.
func (c *consoleRun) logIn(ctx context.Context) error {
	cluster, err := c.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	next := 0
	for i, user := range c.users {
		tab, err := c.openTab(ctx, user, cluster.Members[i%len(cluster.Members)].ConsoleUrl)
		if err != nil {
			return err
		}
		for tried := 0; tab.pause == 0; tried++ {
			if tried == len(c.pages) {
				return errors.New("no page of the console updates live")
			}
			if _, err := tab.load(ctx, c.pages[next%len(c.pages)].path); err != nil && !errors.Is(err, errForbidden) {
				return err
			}
			next++
		}
		c.tabs = append(c.tabs, tab)
	}
	return nil
}

func (c *consoleRun) openTab(ctx context.Context, user *client.Client, origin string) (*consoleTab, error) {
	identity, err := pki.Load(filepath.Join(c.cluster.Dir(), "n1", "tls"))
	if err != nil {
		return nil, err
	}
	secret := rand.Text() + rand.Text()
	hash := sha256.Sum256([]byte(secret))
	if _, err := user.Console().CreateConsoleLink(ctx, &apiv1.CreateConsoleLinkRequest{RequestId: client.NewRequestID(), SecretSha256: hash[:]}); err != nil {
		return nil, fmt.Errorf("create a login link: %w", err)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, origin+"/login", strings.NewReader(url.Values{"link": {secret}}.Encode()))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Origin", origin)
	transport := &http.Transport{TLSClientConfig: rpc.CheckingTLS(identity.Roots, rpc.RoleController, ""), ForceAttemptHTTP2: true, DisableCompression: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("log in at %s: %w", origin, err)
	}
	defer response.Body.Close()
	for _, cookie := range response.Cookies() {
		if cookie.Value != "" {
			return &consoleTab{transport: transport, origin: origin, cookie: cookie}, nil
		}
	}
	return nil, fmt.Errorf("log in at %s: %s without a cookie", origin, response.Status)
}

var (
	errForbidden   = errors.New("the user may not see the page")
	errUnavailable = errors.New("the cluster has no leader or did not answer in time")
)

func (t *consoleTab) get(ctx context.Context, header http.Header) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, t.origin+t.path, nil)
	if err != nil {
		return nil, err
	}
	request.Header = header
	request.AddCookie(t.cookie)
	response, err := t.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", t.path, err)
	}
	defer response.Body.Close()
	pacedMs, _ := strconv.Atoi(response.Header.Get("Muster-Pause-Ms")) // 0 if absent
	t.pacedPause = time.Duration(pacedMs) * time.Millisecond
	switch response.StatusCode {
	case http.StatusOK:
		t.entityTag = response.Header.Get("ETag")
	case http.StatusNotModified:
	case http.StatusForbidden:
		return nil, fmt.Errorf("get %s: %w", t.path, errForbidden)
	case http.StatusServiceUnavailable:
		return nil, fmt.Errorf("get %s: %w", t.path, errUnavailable)
	default:
		return nil, fmt.Errorf("get %s: %s", t.path, response.Status)
	}
	return io.ReadAll(response.Body)
}

// load opens a page, waits until it is complete, and returns the size of its HTML.
func (t *consoleTab) load(ctx context.Context, path string) (size int, err error) {
	t.path, t.pause = path, 0
	var html []byte
	err = pollUntil(ctx, "the scheduler's explanation", func() (isComplete bool, err error) {
		html, err = t.get(ctx, http.Header{})
		return !bytes.Contains(html, []byte(`id="explaining"`)), err
	})
	if err != nil {
		return 0, err
	}
	if match := livePattern.FindSubmatch(html); match != nil {
		var ms int
		ms, err = strconv.Atoi(string(match[1]))
		t.pause = time.Duration(ms) * time.Millisecond
	}
	return len(html), err
}

// poll refreshes the page until the measurement ends, and counts the refreshes that began during it. phase, from 0 to 1, is the
// part of its pause that the tab waits first.
func (t *consoleTab) poll(ctx context.Context, phase float64, measured interval) (refreshes int, err error) {
	for pause := time.Duration(phase * float64(max(t.pause, t.pacedPause))); time.Now().Add(pause).Before(measured.end); {
		if err := rest(ctx, pause); err != nil {
			return refreshes, err
		}
		began := time.Now()
		_, err := t.get(ctx, http.Header{"Muster-Refresh": {"1"}, "Accept-Encoding": {"gzip"}, "If-None-Match": {t.entityTag}})
		if errors.Is(err, errUnavailable) {
			t.unanswered++
			pause = retryPause
			continue
		}
		if err != nil {
			return refreshes, err
		}
		if began.After(measured.begin) {
			refreshes++
		}
		pause = max(t.pause, t.pacedPause, min(pausePerAnswer*time.Since(began), maxSlowPause))
	}
	return refreshes, nil
}
