package architecture

import (
	"slices"
	"testing"
)

// The Kubernetes libraries add megabytes and start-up work to every program that links them.
func TestOnlyTheControllerLinksKubernetes(t *testing.T) {
	mayLink := []string{"cmd/muster-controller", "ops/pool/kubernetes", "e2e"}
	isKubernetes := func(dep string) bool { return within(dep, []string{"k8s.io", "sigs.k8s.io"}) }
	all := packages(t)
	if !slices.ContainsFunc(all["ops/pool/kubernetes"].Deps, isKubernetes) {
		t.Fatal("the Kubernetes provider depends on no Kubernetes library, so this test looks for the wrong ones")
	}
	for path, p := range all {
		if i := slices.IndexFunc(p.Deps, isKubernetes); i >= 0 && !within(path, mayLink) {
			t.Errorf("%s depends on %s; only %v may", path, p.Deps[i], mayLink)
		}
	}
}
