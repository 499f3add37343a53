package layout

import (
	"path"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/muster-hpc/muster/checkpoint/internal/savename"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// FuzzPolicyLayout writes one save as any valid description says. It is found with its step, it is not complete
// without its marker, and its marker lies in the checkpoint directory.
func FuzzPolicyLayout(f *testing.F) {
	f.Add("step_{step}", "DONE", "latest", uint32(30), true)
	f.Add("*/gen{step}-*.bin", "../gen{step}.ok", "../newest.txt", uint32(7), false)
	f.Add("{step}/model", "../DONE", "HEAD", uint32(0), true)
	f.Add(".a/(b)/[c]+/{step}.pt", "", "1.pt", uint32(1), false)
	f.Add("v{step}*", "v{step}.ok", "sub/last", uint32(12), false)
	f.Add("../{step}\xff{step}**", "/", "", uint32(1), true)
	f.Fuzz(func(t *testing.T, name, marker, pointer string, step uint32, isDirectory bool) {
		described := &apiv1.SaveLayout{Name: name, Marker: marker, Pointers: []string{pointer}}
		tree, options := newTree(), Options{Layout: described}
		canBeSent := utf8.ValidString(name) && utf8.ValidString(marker) && utf8.ValidString(pointer)
		if !canBeSent || policy.CheckLayout(described) != nil {
			tree.text("step_1/state", "state")
			tree.look(options) // It must not panic.
			return
		}
		const root = "/shared/run/"
		save := strings.NewReplacer("{step}", strconv.Itoa(int(step)), "*", "x").Replace(name)
		pattern := savename.Compile(described)
		markerPath := pattern.Marker(root+save, isDirectory)
		if marker != "" && !strings.HasPrefix(markerPath, root) {
			t.Fatalf("the marker of %s is %q", save, markerPath)
		}
		if isDirectory {
			tree.text(save+"/\x01state", "state") // No marker has that name.
		} else {
			tree.text(save, "state")
		}
		found := tree.look(options)
		if isNoSave := pattern.Marker(root+save, false) == root+save || path.Join(path.Dir(save), pointer) == save; isNoSave {
			return
		}
		// A * beside the step makes a name ambiguous if the name has digits of its own.
		isAmbiguous := strings.Contains(name, "*") && strings.ContainsAny(name, "0123456789")
		if isAmbiguous {
			return
		}
		if len(found) != 1 || found[0].Path != save || found[0].Step != uint64(step) {
			t.Fatalf("%s is found as:%s", save, describe(found))
		}
		isMarked := marker == "" || strings.HasPrefix(root+save+"/", markerPath+"/")
		if !isMarked && found[0].Verdict == complete {
			t.Fatalf("without its marker:%s", describe(found))
		}
	})
}
