//go:build integration

package kubernetes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
	"github.com/muster-hpc/muster/ops/pool/provider"
)

// addMachine creates a Node without a kubelet, on which the scheduler puts pods.
func (f *providerFixture) addMachine(t *testing.T, name, labels string) {
	t.Helper()
	f.Apply(t, f.namespace, fmt.Sprintf("{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {%s}}}", name, labels))
	t.Cleanup(func() { f.kubectl(t, "delete", "node", name) })
	f.kubectl(t, "patch", "node", name, "--subresource=status", "--type=merge",
		`--patch={"status": {"allocatable": {"cpu": "100", "memory": "100Gi", "pods": "100"}}}`)
	f.kubectl(t, "taint", "node", name, "node.kubernetes.io/not-ready-")
}

func (f *providerFixture) testAvoidedMachines(t *testing.T) {
	f.StartDaemon(t, "kube-scheduler", "--kubeconfig="+f.Kubeconfig, "--secure-port=0", "--leader-elect=false")
	for name, labels := range map[string]string{"a": "rack: one", "b": "rack: two", "c": "rack: two", "other": "", "cordoned": "rack: one"} {
		f.addMachine(t, name, labels)
	}
	f.kubectl(t, "cordon", "cordoned")
	f.Apply(t, f.namespace, `{apiVersion: v1, kind: PodTemplate, metadata: {name: racks}, template: {spec: {
  containers: [{name: node, image: localhost/muster:test}], tolerations: [{operator: Exists}],
  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
    {matchExpressions: [{key: rack, operator: In, values: [one]}]}, {matchExpressions: [{key: rack, operator: In, values: [two]}]}]}}}}}}`)
	pool := chartPool
	pool.PodTemplate = "racks"
	racks := f.newProvider(t, pool)
	for i, c := range []struct {
		drained, doubted []string
		want             string
	}{
		{[]string{"a", "b"}, []string{"c"}, "c"},
		{[]string{"a"}, []string{"c"}, "b"},
		{[]string{"a", "b", "c"}, nil, ""},
	} {
		gang := gangOf(uint64(75+i), "cpu-1")
		gang.DrainedHosts, gang.DoubtedHosts = c.drained, c.doubted
		if err := racks.Start(t.Context(), gang); err != nil {
			t.Fatal(err)
		}
		kubetest.Eventually(t, fmt.Sprintf("the pod of %+v is scheduled", c), func() error {
			status, _ := f.status(t, gang.Request, "cpu-1")
			isDecided := status.Host != "" || status.Phase == provider.Unschedulable
			if !isDecided || status.Host != c.want || status.DrainedHosts != strings.Join(c.drained, ",") {
				return fmt.Errorf("its status is %+v", status)
			}
			return nil
		})
	}
}

func (f *providerFixture) testCordons(t *testing.T) {
	f.addMachine(t, "open", "")
	f.addMachine(t, "closed", "")
	f.kubectl(t, "cordon", "closed")
	kubetest.Eventually(t, "the cordon is listed", func() error {
		if names, err := f.provider.ListCordoned(t.Context()); !slices.Equal(names, []string{"closed"}) {
			return errors.Join(fmt.Errorf("the list is %q", names), err)
		}
		return nil
	})
	f.Helm(t, "upgrade", "m", "../../../ops/deploy/helm/muster", "--namespace", f.namespace, "--reuse-values", "--set", "followCordons=false")
	kubetest.Eventually(t, "the right is gone", func() error {
		if _, err := f.provider.ListCordoned(t.Context()); !errors.Is(err, provider.ErrForbidden) {
			return errors.Join(errors.New("the call is not forbidden"), err)
		}
		return nil
	})
	gang := gangOf(1, "cpu-1")
	gang.DrainedHosts = []string{"open"}
	if err := f.provider.Start(t.Context(), gang); err != nil {
		t.Fatal(err)
	}
	if status, _ := f.status(t, 1, "cpu-1"); status.DrainedHosts != "open" {
		t.Errorf("the pod has the status %+v", status)
	}
}
