package agentmetrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// jobMapRefresh is how soon the files follow a change without new orders: a failed write, a removed directory, renumbered GPUs.
const jobMapRefresh = 15 * time.Second

// jobMapName matches the files that dcgm-exporter reads: INDEX for a GPU, and INDEX.GPU_INSTANCE for a MIG instance.
var jobMapName = regexp.MustCompile(`^\d+(\.\d+)?$`)

// WriteGPUJobMap keeps the files of dcgm-exporter's --hpc-job-mapping-dir up to date until ctx ends. The files stay afterwards, like
// the jobs. The next agent corrects them when it gets its first orders.
func (n *Node) WriteGPUJobMap(ctx context.Context, dir string, log *slog.Logger) {
	ticker := time.NewTicker(jobMapRefresh)
	defer ticker.Stop()
	isFailing := false
	for {
		select {
		case <-n.ordersChanged:
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		orders := n.orders.Load()
		if orders == nil {
			continue
		}
		err := writeJobMap(dir, jobsByFile(n.host.Load().GPUs, jobsByGPU(*orders)))
		if err != nil && !isFailing {
			log.Warn("cannot write the job-to-GPU files; check the directory of --gpu-job-map", "node", n.name, "error", err)
		}
		isFailing = err != nil
	}
}

// jobsByFile translates the node's GPU numbers into the driver's. Without a probe, GPUs are declared and their numbers are used.
func jobsByFile(probe GPUProbe, jobs map[uint32][]string) map[string][]string {
	files := map[string][]string{}
	if probe == nil {
		for number, ids := range jobs {
			files[strconv.FormatUint(uint64(number), 10)] = ids
		}
		return files
	}
	inventory, _ := probe.Inventory()
	for _, device := range inventory.GetDevices() {
		if device.Number == nil || device.Missing { // a missing GPU's index may be another one's by now
			continue
		}
		name := strconv.FormatUint(uint64(device.Index), 10)
		if device.Mig != nil {
			name = fmt.Sprintf("%d.%d", device.Index, device.Mig.GpuInstance)
		}
		for _, id := range jobs[*device.Number] {
			if !slices.Contains(files[name], id) { // compute instances share their GPU instance's file
				files[name] = append(files[name], id)
			}
		}
	}
	return files
}

// writeJobMap writes one job id a line. It empties the files of free GPUs instead of removing them, because dcgm-exporter fails a
// whole scrape if a file vanishes between its listing and its read.
func writeJobMap(dir string, files map[string][]string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	wanted := map[string]string{}
	for _, entry := range entries {
		if entry.Type().IsRegular() && jobMapName.MatchString(entry.Name()) {
			wanted[entry.Name()] = ""
		}
	}
	for name, ids := range files {
		if len(ids) > 0 {
			wanted[name] = strings.Join(ids, "\n") + "\n"
		}
	}
	var failures error
	for name, text := range wanted {
		path := filepath.Join(dir, name)
		if present, err := os.ReadFile(path); err != nil || string(present) != text {
			failures = errors.Join(failures, atomicfile.Write(path, []byte(text), 0o644))
		}
	}
	return failures
}
