package dev

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// ScrapeConfiguration is the file in the cluster's directory with which Prometheus scrapes a cluster that has Options.Metrics.
const ScrapeConfiguration = "prometheus.yml"

// planMetrics gives each process a plain metrics listener, from the addresses that take returns, and writes ScrapeConfiguration.
func (c *Cluster) planMetrics(s *localcluster.State, take func() string) error {
	for _, p := range s.Processes {
		p.Metrics = take()
	}
	var text strings.Builder
	text.WriteString("global:\n  scrape_interval: 5s\nscrape_configs:\n")
	writeJob := func(name string, processes []*localcluster.Process) {
		fmt.Fprintf(&text, "  - job_name: %s\n    static_configs:\n", name)
		for _, p := range processes {
			fmt.Fprintf(&text, "      - {targets: [%q], labels: {cluster: %q, instance: %q}}\n", p.Metrics, s.Cluster, p.Name)
		}
	}
	writeJob("muster-controller", s.Controllers())
	writeJob("muster-agent", s.Agents())
	return atomicfile.Write(filepath.Join(c.dir, ScrapeConfiguration), []byte(text.String()), 0o644)
}
