package architecture

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Until lazyproto.Load, the API's File_ variables are nil and the registries lack its types. Only the API's generated code calls Load.
func TestMusterSlurmReachesDescriptorsOnlyThroughGeneratedCode(t *testing.T) {
	directUse := regexp.MustCompile(`\bFile_muster_|/protoregistry"|/anypb"|/protojson"|/prototext"`)
	all := packages(t)
	for _, dep := range all["cmd/muster-slurm"].Deps {
		if !within(dep, []string{filepath.Clean(module)}) || within(dep, []string{module + "proto/muster/api/v1"}) {
			continue
		}
		p := all[dep[len(module):]]
		for _, file := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			if use := directUse.Find(text); use != nil {
				t.Errorf("%s/%s uses %s, but muster-slurm builds descriptors only when a message needs them", dep, file, use)
			}
		}
	}
}
