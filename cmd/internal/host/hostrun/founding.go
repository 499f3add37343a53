package hostrun

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
)

// Controllers with empty volumes cannot tell an install from the loss of every volume. So an empty Secret records, outside the volumes,
// that a Helm release has founded its cluster.

// foundingRecord is that Secret. Without a release nothing is recorded.
type foundingRecord struct {
	release    string
	accountDir string
}

func (f foundingRecord) name() string { return f.release + "-founded" }

func (f foundingRecord) call(ctx context.Context, method, subpath string, body []byte) error {
	namespace, err := os.ReadFile(filepath.Join(f.accountDir, "namespace"))
	if err != nil {
		return finalError{err}
	}
	return callKubernetes(ctx, f.accountDir, method, fmt.Sprintf("/api/v1/namespaces/%s/secrets%s", namespace, subpath), body, &struct{}{})
}

func (f foundingRecord) exists(ctx context.Context) (bool, error) {
	if f.release == "" {
		return false, nil
	}
	err := f.call(ctx, http.MethodGet, "/"+f.name(), nil)
	if isRefusedWith(err, http.StatusNotFound) {
		return false, nil
	}
	return err == nil, err
}

// create gives the Secret the release's label, so that it is deleted together with the volumes and the CA.
func (f foundingRecord) create(ctx context.Context) error {
	if f.release == "" {
		return nil
	}
	metadata := map[string]any{"name": f.name(), "labels": map[string]string{"app.kubernetes.io/instance": f.release}}
	secret, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
	if err != nil {
		return finalError{err}
	}
	if err := f.call(ctx, http.MethodPost, "", secret); !isRefusedWith(err, http.StatusConflict) {
		return err
	}
	return nil
}

func (c *controllerHost) foundingRecord() foundingRecord {
	return foundingRecord{release: c.options.Release, accountDir: DefaultAccountDir}
}

// mayFound waits for the API server, because its silence does not show that there was no cluster.
func (c *controllerHost) mayFound(ctx context.Context) (bool, error) {
	record, wasFounded := c.foundingRecord(), false
	err := c.retry(ctx, "learn whether this release has had a cluster", func(ctx context.Context) (err error) {
		wasFounded, err = record.exists(ctx)
		return err
	})
	if err != nil || !wasFounded {
		return err == nil, err
	}
	remedy := fmt.Sprintf("restore a backup (docs/operator/kubernetes.md), or delete the Secret %s and this pod to found an empty cluster", record.name())
	if len(c.options.Controllers) == 1 {
		return false, fmt.Errorf("the volume of the only controller has lost the cluster's state: %s", remedy)
	}
	c.log.Warn("this controller's volume is empty, so it waits to join the others. If every volume is lost, " + remedy)
	return false, nil
}

// recordFounding runs on every controller, so that a cluster from before the record gets one too.
func (c *controllerHost) recordFounding(ctx context.Context) {
	if err := c.retry(ctx, "record that the cluster exists", c.foundingRecord().create); err != nil && ctx.Err() == nil {
		c.log.Error("cannot record that the cluster exists; after the loss of every volume, an empty cluster would be founded", "error", err)
	}
}
