//go:build integration

package console

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// patience bounds every wait for the browser, before cluster.Slack. The longest is that for a restart after the loss of a node and the leader.
const patience = 90 * time.Second

// Sizes of the window in pixels.
const (
	windowWidth  = 1360
	windowHeight = 900
	phoneWidth   = 390
)

// browser is one tab of a Chromium with a profile of its own. Selectors are CSS.
type browser struct {
	t   *testing.T
	ctx context.Context
	// origin is that of the last login: "https://host:port".
	origin string

	mu         sync.Mutex
	violations []string
}

// startCluster starts a cluster with flags of `muster dev up`. It skips the test first if there is no browser.
func startCluster(t *testing.T, flags ...string) *cluster.Cluster {
	t.Helper()
	findChromium(t)
	return cluster.Up(t, flags...)
}

// loginLink returns a source of the links that `muster console` prints with these flags.
func loginLink(c *cluster.Cluster, flags ...string) func() string {
	return func() string { return c.Must(c.Dir, "muster", append([]string{"console"}, flags...)...) }
}

func findChromium(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil && os.Getenv("CI") != "" {
		t.Fatal("chromium is not on the PATH; run .ci/install-chromium")
	}
	if err != nil {
		t.Skip("chromium is not on the PATH; run .ci/install-chromium")
	}
	return path
}

// openBrowser starts Chromium, and stops it when the test ends.
func openBrowser(t *testing.T) *browser {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(findChromium(t)), chromedp.DisableGPU, chromedp.WindowSize(windowWidth, windowHeight),
		chromedp.IgnoreCertErrors, // the cluster's own CA signs the console's certificate
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.WSURLReadTimeout(cluster.Slack(patience)))
	allocator, stopAllocator := chromedp.NewExecAllocator(context.Background(), options...)
	b := &browser{t: t}
	ctx, stopBrowser := chromedp.NewContext(allocator, chromedp.WithListener(b.recordViolation))
	b.ctx = ctx
	t.Cleanup(func() {
		stopBrowser()
		stopAllocator()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, violation := range b.violations {
			t.Error(violation)
		}
	})
	// The browser lives as long as the context of its first action, so this one has no timeout.
	if err := chromedp.Do(ctx, chromedp.EmulateViewport(windowWidth, windowHeight)); err != nil {
		t.Fatalf("start Chromium: %v", err)
	}
	return b
}

func (b *browser) recordViolation(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch event := event.(type) {
	case *runtime.EventExceptionThrown:
		details := event.ExceptionDetails
		violation := fmt.Sprintf("script error in line %d: %s", details.LineNumber+1, details.Text)
		if details.Exception != nil {
			violation += " " + details.Exception.Description
		}
		b.violations = append(b.violations, violation)
	case *log.EventEntryAdded:
		if event.Entry.Source == log.EntrySourceSecurity && event.Entry.Level == log.EntryLevelError {
			b.violations = append(b.violations, "security violation: "+event.Entry.Text)
		}
	case *network.EventRequestWillBeSent:
		if isOtherHost(event.Request.URL) {
			b.violations = append(b.violations, "request to another host: "+event.Request.URL)
		}
	}
}

func isOtherHost(address string) bool {
	target, err := url.Parse(address)
	if err != nil || !strings.HasPrefix(target.Scheme, "http") {
		return false
	}
	return target.Hostname() != "localhost" && !strings.HasPrefix(target.Hostname(), "127.")
}

func run[T any](b *browser, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, cluster.Slack(patience))
	defer cancel()
	return chromedp.Run(ctx, action)
}

func must[T any](b *browser, what string, action chromedp.Action[T]) T {
	b.t.Helper()
	result, err := run(b, action)
	if err != nil {
		b.fail("%s: %v", what, err)
	}
	return result
}

// fail ends the test, with the text of the page.
func (b *browser) fail(format string, args ...any) {
	b.t.Helper()
	shown, _ := run(b, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText.slice(0, 4000)`))
	b.t.Fatalf("%s\nthe browser shows %s", fmt.Sprintf(format, args...), shown)
}

// evaluate returns the value of a JavaScript expression.
func evaluate[T any](b *browser, expression string) T {
	b.t.Helper()
	return must(b, expression, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// visit loads a whole URL. It does not wait for the page, which may navigate on by itself.
func (b *browser) visit(address string) {
	b.t.Helper()
	must(b, "leave the page", chromedp.Navigate("about:blank"))
	// The answer is lost if the navigation is faster.
	_, _ = run(b, chromedp.Evaluate[string]("location.href = "+strconv.Quote(address)))
	b.waitFor(`location.href !== "about:blank"`)
}

// logIn follows a login link to the overview. While the cluster does not answer, as on a stalled disk, it tries again with a new link,
// because the failed login may have used the old one.
func (b *browser) logIn(newLink func() string) {
	b.t.Helper()
	const unavailable = `performance.getEntriesByType("navigation")[0].responseStatus === 503`
	for deadline := time.Now().Add(cluster.Slack(patience)); time.Now().Before(deadline); {
		link := newLink()
		target, err := url.Parse(link)
		if err != nil {
			b.t.Fatalf("login link %q: %v", link, err)
		}
		b.origin = target.Scheme + "://" + target.Host
		b.visit(link)
		b.waitFor(`document.querySelector("#logout") || ` + unavailable)
		if refused, _ := run(b, chromedp.Evaluate[bool](unavailable)); !refused {
			break
		}
	}
	b.waitText("#logout", "Log out")
}

// open loads a path of the console.
func (b *browser) open(path string) {
	b.t.Helper()
	must(b, "open "+path, chromedp.Navigate(b.origin+path))
}

// waitFor waits until a JavaScript expression is true in a page that has loaded. It outlasts navigations.
func (b *browser) waitFor(condition string) {
	b.t.Helper()
	deadline := time.Now().Add(cluster.Slack(patience))
	for {
		holds, err := run(b, chromedp.Evaluate[bool](`document.readyState === "complete" && Boolean(`+condition+`)`))
		if holds {
			return
		}
		if time.Now().After(deadline) {
			b.fail("never true: %s (last error: %v)", condition, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// visibleText is the expression for the text of all visible elements that match.
func visibleText(selector string) string {
	return `[...document.querySelectorAll(` + strconv.Quote(selector) + `)].filter(e => e.checkVisibility())` +
		`.map(e => e.innerText ?? e.textContent).join("\n")`
}

// text returns the text of all visible elements that match.
func (b *browser) text(selector string) string {
	b.t.Helper()
	return evaluate[string](b, visibleText(selector))
}

// waitText waits until a visible element that matches contains a text.
func (b *browser) waitText(selector, text string) {
	b.t.Helper()
	b.waitFor(visibleText(selector) + ".includes(" + strconv.Quote(text) + ")")
}

// waitNoText waits until no visible element that matches contains a text.
func (b *browser) waitNoText(selector, text string) {
	b.t.Helper()
	b.waitFor("!" + visibleText(selector) + ".includes(" + strconv.Quote(text) + ")")
}

// actOn waits for the first element that matches, and runs a statement on it as e. Finding and acting are one step, so that no live
// update comes between them.
func (b *browser) actOn(selector, statement string) {
	b.t.Helper()
	element := "document.querySelector(" + strconv.Quote(selector) + ")"
	for {
		b.waitFor(element + "?.checkVisibility()")
		hasActed, err := run(b, chromedp.Evaluate[bool]("(e => { if (!e) return false; "+statement+"; return true })("+element+")"))
		if err != nil {
			// A navigation that the statement began can take the answer away. The caller's next wait shows whether it ran.
			b.t.Logf("no answer to %s on %s: %v", statement, selector, err)
			return
		}
		if hasActed {
			return
		}
	}
}

// click clicks the first element that matches. Wait for its effect afterwards.
func (b *browser) click(selector string) {
	b.t.Helper()
	b.actOn(selector, `e.dispatchEvent(new MouseEvent("click", {bubbles: true, cancelable: true}))`)
}

// fill types a text over that of a field, which keeps the focus.
func (b *browser) fill(selector, text string) {
	b.t.Helper()
	b.actOn(selector, "e.focus(); e.select()")
	b.press(text)
}

// press sends keys to the element that has the focus: "\t" is Tab and "\r" is Enter.
func (b *browser) press(keys string) {
	b.t.Helper()
	must(b, "press "+strconv.Quote(keys), chromedp.KeyEvent(keys))
}

// markDocument marks the loaded document, for requireNoReload.
func (b *browser) markDocument() {
	b.t.Helper()
	evaluate[bool](b, "window.isMarked = true")
}

// requireNoReload fails if another document was loaded since markDocument.
func (b *browser) requireNoReload() {
	b.t.Helper()
	if !evaluate[bool](b, "window.isMarked === true") {
		b.fail("the page was reloaded")
	}
}

// screenshot saves NAME-dark.png, NAME-light.png and NAME-phone.png in $MUSTER_SCREENSHOTS, if that is set.
func (b *browser) screenshot(name string) {
	b.t.Helper()
	dir := os.Getenv("MUSTER_SCREENSHOTS")
	if dir == "" {
		return
	}
	for _, variant := range []struct {
		suffix, scheme string
		width          int64
	}{{"phone", "light", phoneWidth}, {"dark", "dark", windowWidth}, {"light", "light", windowWidth}} {
		must(b, "resize the window", chromedp.EmulateViewport(variant.width, windowHeight))
		media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: variant.scheme}}}
		if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
			b.t.Fatal(err)
		}
		picture := must(b, "take a screenshot", chromedp.FullScreenshot(100))
		if err := os.WriteFile(filepath.Join(dir, name+"-"+variant.suffix+".png"), picture, 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
}
