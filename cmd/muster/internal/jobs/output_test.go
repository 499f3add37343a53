package jobs

import (
	"bytes"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
)

func TestOutputsOfWords(t *testing.T) {
	got, err := outputsOf([]string{"loss=0.250", "name=a<b & c", "ok=true", "id=007", "none=null", "inf=Inf", "eq=a=b", "empty="})
	want := `{"empty":"","eq":"a=b","id":"007","inf":"Inf","loss":0.250,"name":"a\u003cb \u0026 c","none":"null","ok":true}`
	if err != nil || string(got) != want {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
	for _, bad := range []string{"a", "=1"} {
		if _, err := outputsOf([]string{bad}); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
	var out bytes.Buffer
	a := &cli.App{Out: &out}
	if err := printOutputs(a, []string{"17", "name"}, got); err != nil || out.String() != "a<b & c\n" {
		t.Errorf("printed %q, %v", out.String(), err)
	}
	if err := printOutputs(a, []string{"17", "nosuch"}, nil); err == nil {
		t.Error("a value that is not there was printed")
	}
}
