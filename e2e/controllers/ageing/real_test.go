package ageing

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const (
	// realWarmUp covers the 15 minutes for which request ids are kept. At full rate the spools have reached their 1,000 steps by then,
	// and the Raft log has been compacted.
	realWarmUp = 16 * time.Minute
	// quickWarmUp is for what follows the number of open calls, and for the image cache.
	quickWarmUp = time.Minute
	// realSampling is a prime number of seconds, so that samples meet all phases of periodic work.
	realSampling = 7 * time.Second

	// realConfiguration shortens the time for which finished jobs stay in memory.
	realConfiguration = `{"clusterName": "dev", "partitions": [{"name": "main", "nodes": "ALL", "isDefault": true}],
		"settings": {"archiveAfterS": 10, "finishedJobRetentionS": 60}}`
)

var (
	descriptors = gauge{warmUp: quickWarmUp, slack: 10}
	goroutines  = gauge{warmUp: quickWarmUp, slack: 20}
	// Two tables still fill after the warm-up: the 65,536 tombstones of removed jobs, and the steps' environments, which are kept for an
	// hour. The slack of memory and snapshots is for what they gain between the early and the late samples, and for the garbage
	// collector's headroom.
	residentMemory = gauge{warmUp: realWarmUp, slack: 12 << 10}
	// The log's file keeps its largest size. That depends on when compaction comes, which Raft delays by up to a minute at random. The
	// slack holds a minute of entries of 1.1 KiB at 120 a second. A log that is never compacted grows by about nine minutes of entries.
	raftLog = gauge{warmUp: realWarmUp, slack: 8 << 10}

	directoriesByRole = map[string]map[string]gauge{
		"controller": {
			"raft":      raftLog,
			"snapshots": {warmUp: realWarmUp, slack: 1 << 10},
			"history":   {growsByDesign: true},
		},
		"node": {
			"steps":    {warmUp: realWarmUp, slack: 1 << 10},
			"attempts": {warmUp: realWarmUp, slack: 1 << 10},
			"journal":  {warmUp: realWarmUp, slack: 1 << 10},
			"images":   {warmUp: quickWarmUp, slack: 2 << 10}, // one image
		},
	}
)

func TestRealProcessesLevelOff(t *testing.T) {
	skipUnlessAsked(t)
	length, pause := durationFromEnv(t, "DURATION", "30m"), durationFromEnv(t, "PAUSE", "0s")
	configuration := filepath.Join(t.TempDir(), "configuration.json")
	check(t, os.WriteFile(configuration, []byte(realConfiguration), 0o600))
	t.Setenv("GOGC", "") // The slack of memory assumes the daemons' own setting of the collector.
	c := cluster.Up(t, "--nodes", "2", "--gpus", "0", "--metrics", "--config", configuration, "--timing", "production", "--image-cache-size", "8M")
	var status struct{ Processes []daemon }
	check(t, json.Unmarshal([]byte(c.Dev("status", "--json")), &status))
	endlessJob := startEndlessJob(c)

	start := time.Now()
	isRunning := func() bool { return time.Since(start) < length && !t.Failed() }
	var clients sync.WaitGroup
	for name, newRound := range loads {
		clients.Go(func() {
			t.Run(name, func(t *testing.T) {
				round, rounds := newRound(site{c.For(t), t, endlessJob}), 0
				for ; isRunning(); rounds++ {
					round()
					time.Sleep(pause)
				}
				t.Logf("%d rounds", rounds)
			})
		})
	}
	measured := measurements{}
	for ; isRunning(); time.Sleep(realSampling) {
		for _, d := range status.Processes {
			if err := d.measure(c.Dir, measured, time.Since(start)); err != nil {
				t.Errorf("measure %s: %v", d.Name, err)
			}
		}
	}
	clients.Wait()
	measured.requireUsed(t, "c1 raft/ (KiB)", "c1 history/ (KiB)", "n1 steps/ (KiB)", "n1 attempts/ (KiB)")
	if length > realWarmUp {
		measured.requireUsed(t, "c1 snapshots/ (KiB)")
	}
	measured.judge(t)
}

func durationFromEnv(t *testing.T, name, fallback string) time.Duration {
	d, err := time.ParseDuration(cmp.Or(os.Getenv(name), fallback))
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return d
}

// daemon is a controller or an agent, as `muster dev status --json` prints it.
type daemon struct {
	Name, Role, Metrics string
	Pid                 int
}

func (d daemon) measure(clusterDir string, into measurements, elapsed time.Duration) error {
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", d.Pid))
	if err != nil {
		return err
	}
	into.add(d.Name+" descriptors", descriptors, elapsed, int64(len(open)))

	metrics, err := fetch(&http.Client{Timeout: patience}, "http://"+d.Metrics+"/metrics")
	if err != nil {
		return err
	}
	count, err := findNumber(metrics, "muster_process_goroutines")
	if err != nil {
		return err
	}
	into.add(d.Name+" goroutines", goroutines, elapsed, count)

	// RssAnon leaves out the pages of mapped files, which the kernel can reclaim.
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.Pid))
	if err != nil {
		return err
	}
	resident, err := findNumber(status, "RssAnon:")
	if err != nil {
		return err
	}
	into.add(d.Name+" memory (KiB)", residentMemory, elapsed, resident)

	for name, g := range directoriesByRole[d.Role] {
		size, err := diskUsage(filepath.Join(clusterDir, d.Name, name))
		if err != nil {
			return err
		}
		into.add(d.Name+" "+name+"/ (KiB)", g, elapsed, size>>10)
	}
	return nil
}

// findNumber returns the integer that follows a label at the start of a line.
func findNumber(text []byte, label string) (int64, error) {
	match := regexp.MustCompile(`(?m)^` + label + `\s+(\d+)`).FindSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("no line begins with %s and a number", label)
	}
	return strconv.ParseInt(string(match[1]), 10, 64)
}

// diskUsage returns the bytes allocated to a file, or to the contents of a directory. Files may vanish meanwhile.
func diskUsage(top string) (int64, error) {
	var total int64
	err := filepath.Walk(top, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && (path != top || !info.IsDir()) {
			total += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return err
	})
	return total, err
}

var errNotLoggedIn = errors.New("not logged in")

func fetch(client *http.Client, address string) ([]byte, error) {
	response, err := client.Get(address)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized {
		return nil, fmt.Errorf("GET %s: %w", address, errNotLoggedIn)
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", address, response.Status)
	}
	return io.ReadAll(response.Body)
}
