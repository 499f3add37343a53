package chromium

import (
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
)

// Program is looked up in PATH.
const Program = "chromium"

// loadTimeout ends the wait for a browser or a page that hangs.
const loadTimeout = time.Minute

//go:embed first_frame.js
var firstFrameScript string

type firstFrame struct {
	Ms     float64 `json:"ms"`
	Status int     `json:"status"`
}

// Browser is a Chromium process with one tab. It is not safe for concurrent use.
type Browser struct {
	tab context.Context
	// Close ends the browser.
	Close func()
}

// Start starts Chromium with a new, temporary profile. The caller calls Close.
func Start(ctx context.Context) (*Browser, error) {
	allocator, stop := chromedp.NewExecAllocator(ctx,
		chromedp.ExecPath(Program), chromedp.Flag("headless", true), chromedp.WindowSize(1440, 1400),
		chromedp.IgnoreCertErrors, chromedp.DisableGPU, chromedp.NoFirstRun, chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-background-networking", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-sync", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.*"))
	tab, _ := chromedp.NewContext(allocator) // The tab ends with its allocator.
	if err := chromedp.Do(tab); err != nil {
		stop()
		return nil, fmt.Errorf("start Chromium: %w", err)
	}
	return &Browser{tab: tab, Close: stop}, nil
}

// SetCookie stores a secure cookie for the host of url.
func (b *Browser) SetCookie(url string, cookie *http.Cookie) error {
	ctx, cancel := context.WithTimeout(b.tab, loadTimeout)
	defer cancel()
	params := network.SetCookieParams{URL: url, Name: cookie.Name, Value: cookie.Value, Secure: new(true)}
	_, err := chromedp.Call(ctx, network.SetCookie, params)
	return err
}

// Load opens a page. It returns the time from the start of the navigation to the first frame after the page, its styles and its
// scripts have loaded. A status other than 200 is an error.
func (b *Browser) Load(url string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(b.tab, loadTimeout)
	defer cancel()
	if err := chromedp.Do(ctx, chromedp.Navigate(url)); err != nil {
		return 0, fmt.Errorf("load %s: %w", url, err)
	}
	frame, err := chromedp.Run(ctx, chromedp.Evaluate[firstFrame](firstFrameScript, chromedp.EvalAwaitPromise))
	if err != nil {
		return 0, err
	}
	if frame.Status != http.StatusOK {
		return 0, fmt.Errorf("load %s: status %d", url, frame.Status)
	}
	return time.Duration(frame.Ms * float64(time.Millisecond)), nil
}

// Screenshot returns the visible part of the page as a PNG.
func (b *Browser) Screenshot() ([]byte, error) {
	ctx, cancel := context.WithTimeout(b.tab, loadTimeout)
	defer cancel()
	return chromedp.Run(ctx, chromedp.CaptureScreenshot())
}
