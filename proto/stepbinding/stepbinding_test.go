package stepbinding

import (
	"slices"
	"testing"
)

func TestADefaultThatTheUserSetIsNoReport(t *testing.T) {
	for text, isReport := range map[string]bool{"quiet,mask_cpu:0x3": true, "cores": false} {
		environment := map[string]string{whole: text, verbose: "quiet", kind: "mask_cpu:", list: "0x3"}
		names := Variables(func(name string) string { return environment[name] })
		if slices.Contains(names, whole) != isReport || !slices.Contains(names, list) {
			t.Errorf("SLURM_CPU_BIND=%s: %v", text, names)
		}
	}
}
