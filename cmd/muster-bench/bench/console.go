package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster-bench/chromium"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	openConsoles        = 50
	pendingJobPage      = "pending_job"
	pageTargetMs        = 1000
	submitPercentTarget = 90
	// consoleStretch makes Syncs rare, so that the simulation leaves the CPUs to the controllers and the browser.
	consoleStretch = 30
	// pageRest lets the browser finish the previous page.
	pageRest = 500 * time.Millisecond
)

// consolePage is a page under the name of its figures.
type consolePage struct{ name, path string }

// consoleRun is the benchmark "console".
type consoleRun struct {
	*run
	// users own the jobs. User i has tab i.
	users []*client.Client
	tabs  []*consoleTab
	pages []consolePage
	// pendingPaths has a job for each run, because a job's explanation is shared once the scheduler has worked it out.
	pendingPaths []string
}

func consoleCluster(o Options) dev.Options {
	o.Stretch = consoleStretch
	options := agentsCluster(o)
	options.GPUs = -1
	options.Settings.ArchiveAfterS = 1
	return options
}

// console measures how soon each page of a large cluster appears, and what open consoles cost submissions.
func console(ctx context.Context, r *run) error {
	if _, err := exec.LookPath(chromium.Program); err != nil {
		return fmt.Errorf("install Chromium: %w", err)
	}
	began := time.Now()
	nodes := &fleet{agents: r.Agents, gpus: planGPUs, isLight: true, say: r.say, saidAt: began}
	defer nodes.stop()
	if err := nodes.start(ctx, r); err != nil {
		return err
	}
	if err := nodes.awaitAll(ctx, censusRequest{}, "have a lease", func(c census) int { return c.Leased }); err != nil {
		return err
	}
	r.say("%d simulated nodes after %.0f s", r.Agents, time.Since(began).Seconds())
	c := &consoleRun{run: r}
	var err error
	if c.users, err = r.connectUsers(simulatedName(1), openConsoles); err != nil {
		return err
	}
	defer closeAll(c.users)
	if err := c.populate(ctx, nodes); err != nil {
		return err
	}
	r.say("%d jobs after %.0f s", r.Pending, time.Since(began).Seconds())
	if err := c.logIn(ctx); err != nil {
		return err
	}
	if err := c.measurePages(ctx); err != nil {
		return err
	}
	return c.compareSubmissions(ctx)
}

func (c *consoleRun) measurePages(ctx context.Context) error {
	tab, err := c.openTab(ctx, c.api, c.tabs[0].origin)
	if err != nil {
		return err
	}
	browser, err := chromium.Start(ctx)
	if err != nil {
		return err
	}
	defer browser.Close()
	if err := browser.SetCookie(tab.origin, tab.cookie); err != nil {
		return err
	}
	// The first load includes the start of the browser's renderer. The last page uses no shared scan.
	if _, err := browser.Load(tab.origin + c.pages[len(c.pages)-1].path); err != nil {
		return err
	}
	usableMs, htmlMs, sizeKB := map[consolePage][]float64{}, map[consolePage][]float64{}, map[consolePage][]float64{}
	var explainedMs []float64
	for round := range c.Repeat {
		c.say("pages, run %d of %d", round+1, c.Repeat)
		for _, page := range c.pages {
			if err := rest(ctx, pageRest); err != nil {
				return err
			}
			path := page.path
			if page.name == pendingJobPage {
				path = c.pendingPaths[round]
			}
			opened := time.Now()
			took, err := browser.Load(tab.origin + path)
			if err != nil {
				return err
			}
			if page.name == pendingJobPage {
				if _, err := tab.load(ctx, path); err != nil {
					return err
				}
				explainedMs = append(explainedMs, milliseconds(time.Since(opened)))
			}
			if err := c.saveScreenshot(browser, page); err != nil {
				return err
			}
			began := time.Now()
			size, err := tab.load(ctx, path)
			if err != nil {
				return err
			}
			usableMs[page] = append(usableMs[page], milliseconds(took))
			htmlMs[page] = append(htmlMs[page], milliseconds(time.Since(began)))
			sizeKB[page] = append(sizeKB[page], float64(size)/1000)
		}
	}
	for _, page := range c.pages {
		c.add(page.name+"_usable", "ms", pageTargetMs, false, usableMs[page])
		c.tell(page.name+"_html_again", "ms", htmlMs[page]...)
		c.tell(page.name+"_html_size", "kB", sizeKB[page]...)
	}
	c.tell(pendingJobPage+"_explained", "ms", explainedMs...)
	return nil
}

func (c *consoleRun) saveScreenshot(browser *chromium.Browser, page consolePage) error {
	if c.Screenshots == "" {
		return nil
	}
	image, err := browser.Screenshot()
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.Screenshots, fmt.Sprintf("%s-%d-nodes.png", page.name, c.Agents)), image, 0o644)
}
