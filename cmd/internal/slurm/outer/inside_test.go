package outer

import (
	"slices"
	"testing"
)

func TestOnlyTheSitesNamesAreDropped(t *testing.T) {
	has := func(_ kind, name string) bool { return slices.Contains([]string{"mine", "n2"}, name) }
	for _, c := range []struct{ option, text, want string }{
		{"partition", "gpu,mine", "mine"},
		{"licenses", "scratch:1,mine:2", "mine:2"},
		{"constraint", "mine&[a|b]", ""},
		{"constraint", "mine*2", "mine*2"},
		{"exclude", "n[2-4]", "n2"},
		{"gres", "gpu:h100_80gb:8,nvme:100G", "gpu:8"},
		{"gres", "gpu:mine:2", "gpu:mine:2"},
		{"gres", "none", "none"},
		{"gpus", "a100:2,h100", "3"},
		{"gpus", "a100:x", "a100:x"},
		{"tres-per-task", "cpu=4,gres/gpu:a100=1,license/x=1", "cpu=4,gres/gpu:1"},
		{"dependency", "afterok:7", "afterok:7"},
	} {
		if got := keepOwn(c.option, c.text, has); got != c.want {
			t.Errorf("--%s=%s: got %q, want %q", c.option, c.text, got, c.want)
		}
	}
}

func TestPluginOptionsAreReadFromSlurmsHelp(t *testing.T) {
	const help = `      --mem=MB                memory
Options provided by plugins:
      --view=[ENV:]NAME       a view, as with
                              --other=NAME
      --scratch               a disk
      --forward=[first|all]   a display

Help options:
      --usage                 a short list`
	if got := ListPluginOptions(help); !slices.Equal(got, []string{"view=", "scratch", "forward"}) {
		t.Errorf("got %q", got)
	}
}
