package testbed

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

// clusterFile has the highest lemon_faults, because every node fails often here.
const clusterFile = `{"cluster_name": "chaos", "partitions": [{"name": "main", "nodes": "ALL", "is_default": true}],
 "settings": {"power_fence": %q, "lemon_faults": 16}}`

func (b *Testbed) smallSite() *Site {
	return &Site{
		Controllers: Controllers, Nodes: Nodes, ClusterFile: fmt.Sprintf(clusterFile, b.fenceProgram()),
		NodeOptions: "--agent-option cpus=4 --agent-option memory=8G",
	}
}

func (b *Testbed) install(ctx context.Context, config Config) error {
	if err := writeRequestProgram(b.fenceProgram(), `"$@"`); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.Shared, "cluster.json"), []byte(b.site.ClusterFile), 0o644); err != nil {
		return err
	}
	if config.ReleaseBin != "" {
		return b.installRelease(ctx, config.ReleaseBin)
	}
	return b.initAndJoin(ctx)
}

// initAndJoin follows docs/operator/install.md.
func (b *Testbed) initAndJoin(ctx context.Context) error {
	first := b.Host(b.site.Controllers[0])
	output, err := first.Run(ctx, "muster init --json --no-jobs -f cluster.json")
	if err != nil {
		return err
	}
	var founded hosts.Founded
	if err := json.Unmarshal([]byte(output), &founded); err != nil {
		return fmt.Errorf("read the output of muster init: %w", err)
	}
	b.RecoveryKey = founded.RecoveryKey

	type step struct{ host, line string }
	var steps []step
	for _, name := range b.site.Controllers[1:] {
		steps = append(steps, step{name, "muster join " + founded.Tokens.Controller})
	}
	for _, name := range b.site.Nodes {
		steps = append(steps, step{name, "muster join " + b.site.NodeOptions + " " + founded.Tokens.Node})
	}
	steps = append(steps, step{Admin, "muster join " + founded.Tokens.Login}, step{first.Name, "muster hosts trust " + Admin})
	for _, step := range steps {
		if _, err := b.Host(step.host).Run(ctx, step.line); err != nil {
			return err
		}
	}
	return nil
}
