package chromium

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"time"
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
	process           *exec.Cmd
	commands, answers *os.File
	connection        connection
}

// Start starts Chromium with a new profile in dir. The caller calls Close.
func Start(ctx context.Context, dir string) (*Browser, error) {
	theirCommands, commands, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirCommands.Close()
	answers, theirAnswers, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, commands.Close())
	}
	defer theirAnswers.Close()
	process := exec.CommandContext(ctx, Program, flags(dir)...)
	process.ExtraFiles = []*os.File{theirCommands, theirAnswers}
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := process.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("start Chromium: %w", err), commands.Close(), answers.Close())
	}
	b := &Browser{process: process, commands: commands, answers: answers, connection: connection{in: bufio.NewReader(answers), out: commands}}
	if err := b.openTab(); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

func flags(dir string) []string {
	list := []string{
		"--headless", "--remote-debugging-pipe", "--user-data-dir=" + dir, "--window-size=1440,1400", "--ignore-certificate-errors",
		"--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.*",
	}
	if os.Geteuid() == 0 {
		list = append(list, "--no-sandbox") // Chromium does not start as root without it.
	}
	return list
}

func (b *Browser) openTab() error {
	target, err := b.call("Target.createTarget", parameters{URL: "about:blank"})
	if err != nil {
		return err
	}
	attached, err := b.call("Target.attachToTarget", parameters{TargetID: target.TargetID, Flatten: true})
	if err != nil {
		return err
	}
	b.connection.session = attached.SessionID
	_, err = b.call("Page.enable", parameters{})
	return err
}

func (b *Browser) call(method string, params parameters) (result, error) {
	if err := b.answers.SetReadDeadline(time.Now().Add(loadTimeout)); err != nil {
		return result{}, err
	}
	return b.connection.call(method, params)
}

// Close ends the browser and its helper processes.
func (b *Browser) Close() {
	_ = syscall.Kill(-b.process.Process.Pid, syscall.SIGKILL) // The profile is disposable.
	_ = b.process.Wait()
	b.commands.Close()
	b.answers.Close()
}

// SetCookie stores a secure cookie for the host of url.
func (b *Browser) SetCookie(url string, cookie *http.Cookie) error {
	_, err := b.call("Network.setCookie", parameters{URL: url, Name: cookie.Name, Value: cookie.Value, Secure: true})
	return err
}

// Load opens a page. It returns the time from the start of the navigation to the first frame after the page, its styles and its
// scripts have loaded. A status other than 200 is an error.
func (b *Browser) Load(url string) (time.Duration, error) {
	b.connection.hasLoaded = false
	navigation, err := b.call("Page.navigate", parameters{URL: url})
	if err != nil {
		return 0, err
	}
	if navigation.ErrorText != "" {
		return 0, fmt.Errorf("load %s: %s", url, navigation.ErrorText)
	}
	for !b.connection.hasLoaded {
		if _, err := b.connection.receive(); err != nil {
			return 0, fmt.Errorf("load %s: %w", url, err)
		}
	}
	answer, err := b.call("Runtime.evaluate", parameters{Expression: firstFrameScript, AwaitPromise: true, ByValue: true})
	if err != nil {
		return 0, err
	}
	frame := answer.Evaluated.Value
	if frame.Status != http.StatusOK {
		return 0, fmt.Errorf("load %s: status %d", url, frame.Status)
	}
	return time.Duration(frame.Ms * float64(time.Millisecond)), nil
}

// Screenshot returns the visible part of the page as a PNG.
func (b *Browser) Screenshot() ([]byte, error) {
	answer, err := b.call("Page.captureScreenshot", parameters{})
	return answer.Data, err
}
