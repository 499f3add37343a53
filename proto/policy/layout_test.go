package policy

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestABadLayoutIsRefusedWithItsCause(t *testing.T) {
	for _, c := range []struct{ name, marker, pointers, want string }{
		{"step_{step}", "DONE", "latest ../newest.txt", ""},
		{"*/gen{step}-*.bin", "../gen{step}.ok", "", ""},
		{"{step}/model", "../DONE", "", ""},
		{"", "", "", "exactly once"},
		{"{step}/{step}", "", "", "exactly once"},
		{"/data/{step}", "", "", "relative"},
		{"../{step}", "", "", "relative"},
		{"{step}/", "", "", "at its end"},
		{"**/{step}", "", "", "one * for each level"},
		{"a/b/c/d/{step}", "", "", "levels"},
		{"{epoch}_{step}", "", "", "field"},
		{"a\n{step}", "", "", "control"},
		{"{step}", "../DONE", "", "same file"},
		{"{step}", "../../{step}", "", "relative"},
		{"{step}", "*.done", "", "field"},
		{"{step}", "", "../../latest", "relative"},
		{"{step}", "", "a b c d e f g h i", "at most 8"},
	} {
		err := CheckLayout(&apiv1.SaveLayout{Name: c.name, Marker: c.marker, Pointers: strings.Fields(c.pointers)})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
