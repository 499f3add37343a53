package admin

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAMemberIsFoundByNameOrIdAndNeverGuessed(t *testing.T) {
	members := []*apiv1.Member{{Id: "aa", Name: "c1"}, {Id: "bb", Name: "c2"}, {Id: "cc", Name: "c2"}}
	if m, err := member(members, "c1"); err != nil || m.Id != "aa" {
		t.Errorf("%v, %v", m, err)
	}
	if m, err := member(members, "cc"); err != nil || m.Id != "cc" {
		t.Errorf("%v, %v", m, err)
	}
	for _, name := range []string{"c2", "c9"} {
		if _, err := member(members, name); err == nil || !strings.Contains(err.Error(), "bb") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
