package replay

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched/simulate"
)

// maxIdleTime is far above any useful idle time, and fits the configuration's field.
const maxIdleTime = 365 * 24 * time.Hour

// readPools turns the pools of a decoded configuration into simulated ones. bootTimes is the file's key boot_time; nil if it has none.
func readPools(d *yamlproto.Document, path string, bootTimes *yaml.Node, c *simulate.Cluster) error {
	configs := c.Configuration.NodePools
	if len(configs) == 0 && bootTimes != nil {
		return fmt.Errorf("%s:%d: boot_time applies to node_pools, and there are none", path, bootTimes.Line)
	}
	byPool := readBootTimes(d, bootTimes, configs)
	if err := d.Err(); err != nil {
		return err
	}
	c.Configuration.NodePools = nil
	gpus := 0
	for _, config := range configs {
		bootTime, isGiven := byPool[config.Name]
		if !isGiven {
			return fmt.Errorf(`%s: pool %s has no boot time: write "boot_time": "3m" beside node_pools`, path, config.Name)
		}
		size, err := countPoolNodes(config)
		if err != nil {
			return fmt.Errorf("%s: pool %s: %w", path, config.Name, err)
		}
		gpus += size * int(config.Shape.Gpus)
		if len(c.Nodes)+size > nodesMost || gpus > maxClusterGPUs {
			return fmt.Errorf("%s has more than %d nodes or %d GPUs: simulate a smaller cluster", path, nodesMost, maxClusterGPUs)
		}
		if err := c.AddPool(config, bootTime); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// countPoolNodes checks what must hold before a pool's names are expanded. The state machine checks the rest.
func countPoolNodes(config *apiv1.NodePool) (int, error) {
	switch {
	case config.Shape.GetCpus() == 0:
		return 0, fmt.Errorf("shape.cpus is required")
	case config.Nodes == "" && config.MaxNodes == 0:
		return 0, fmt.Errorf("max_nodes or nodes is required")
	}
	config.Shape.MemoryMb = cmp.Or(config.Shape.MemoryMb, uint64(config.Shape.Cpus)<<10)
	if config.Nodes == "" {
		return int(config.MaxNodes), nil
	}
	count, err := notation.Count(config.Nodes)
	return int(min(count, nodesMost+1)), err
}

// readBootTimes reads one duration for all pools, or a mapping from their names to durations.
func readBootTimes(d *yamlproto.Document, n *yaml.Node, configs []*apiv1.NodePool) map[string]time.Duration {
	byPool := map[string]time.Duration{}
	if n == nil {
		return byPool
	}
	if n.Kind != yaml.MappingNode {
		bootTime := readBootTime(d, n)
		for _, config := range configs {
			byPool[config.Name] = bootTime
		}
		return byPool
	}
	var names []string
	for _, config := range configs {
		names = append(names, config.Name)
	}
	for _, pair := range d.Pairs(n, func(key string) string { return key }) {
		if !slices.Contains(names, pair.Key) {
			d.UnknownKey(pair, names)
		}
		byPool[pair.Key] = readBootTime(d, pair.Value)
	}
	return byPool
}

func readBootTime(d *yamlproto.Document, n *yaml.Node) time.Duration {
	text := d.Text(n)
	bootTime, err := time.ParseDuration(text)
	if err != nil || bootTime < 0 {
		d.Errorf(n, "invalid boot_time %q: use a duration such as 3m or 90s", text)
	}
	return bootTime
}

func checkIdleTimes(idleTimes []time.Duration, c *simulate.Cluster) error {
	if len(idleTimes) > 0 && len(c.Configuration.NodePools) == 0 {
		return fmt.Errorf("--idle-times needs a cluster file with node_pools")
	}
	for _, idle := range idleTimes {
		if idle < time.Second || idle > maxIdleTime || idle%time.Second != 0 {
			return fmt.Errorf("--idle-times %v: use whole seconds from 1s to %.0fh", idle, maxIdleTime.Hours())
		}
	}
	return nil
}

func setIdleTime(c *simulate.Cluster, idle time.Duration) {
	for _, config := range c.Configuration.NodePools {
		config.IdleTimeS = uint32(idle / time.Second)
	}
}

// compareIdleTimes adds a row for each idle time to the report, which is that of the first.
func compareIdleTimes(cfg *simulate.Config, idleTimes []time.Duration, first *simulate.Report) error {
	for i, idle := range idleTimes {
		report := first
		if i > 0 {
			setIdleTime(cfg.Cluster, idle)
			result, err := simulate.Run(cfg)
			if err != nil {
				return fmt.Errorf("simulate an idle time of %v: %w", idle, err)
			}
			report = result.Report(cfg)
		}
		row := simulate.IdleTimeReport{IdleTimeS: uint32(idle / time.Second), NodeHours: *report.NodeHours, WaitS: report.WaitS}
		first.IdleTimes = append(first.IdleTimes, row)
	}
	return nil
}

func describeNodeHours(h simulate.NodeHours) string {
	return fmt.Sprintf("%.1f paid, %.3f times the %.1f with jobs; %d boots", h.Paid, h.Ratio, h.Busy, h.Boots)
}

// poolFacts are the lines about pools; none for a cluster without them.
func poolFacts(r *simulate.Report) [][2]string {
	if r.NodeHours == nil {
		return nil
	}
	facts := [][2]string{{"node-hours", describeNodeHours(*r.NodeHours)}}
	for _, p := range r.Pools {
		text := fmt.Sprintf("boot %s, idle time %s", seconds(p.BootTimeS), seconds(float64(p.IdleTimeS)))
		if len(r.Pools) > 1 {
			text += ": " + describeNodeHours(p.NodeHours)
		}
		facts = append(facts, [2]string{"pool " + p.Name, text})
	}
	return facts
}

// idleTimeFacts are the rows of the comparison, for the page's table.
func idleTimeFacts(r *simulate.Report) (facts [][2]string) {
	for _, row := range r.IdleTimes {
		facts = append(facts, [2]string{"idle time " + seconds(float64(row.IdleTimeS)), fmt.Sprintf(
			"node-hours %s; wait %s on average, median %s, 95th percentile %s",
			describeNodeHours(row.NodeHours), seconds(row.WaitS.Mean), seconds(row.WaitS.Median), seconds(row.WaitS.P95))})
	}
	return facts
}

// WriteIdleTimes writes the comparison of idle times as a table after an empty line; nothing if none was asked for.
func WriteIdleTimes(out io.Writer, r *simulate.Report) error {
	if len(r.IdleTimes) == 0 {
		return nil
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nIDLE TIME\tNODE-HOURS\tRATIO\tBOOTS\tMEAN WAIT\tMEDIAN\t95TH PERCENTILE")
	for _, row := range r.IdleTimes {
		fmt.Fprintf(table, "%s\t%.1f\t%.3f\t%d\t%s\t%s\t%s\n", seconds(float64(row.IdleTimeS)), row.Paid, row.Ratio, row.Boots,
			seconds(row.WaitS.Mean), seconds(row.WaitS.Median), seconds(row.WaitS.P95))
	}
	return table.Flush()
}
