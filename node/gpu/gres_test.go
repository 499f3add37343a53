package gpu

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestGenericResourcesAreDeclared(t *testing.T) {
	for s, want := range map[string]Gres{
		"Name=ib Type=mlx5 File=/dev/infiniband/uverbs[0-2]": {"ib", "mlx5", []string{"/dev/infiniband/uverbs0", "/dev/infiniband/uverbs1", "/dev/infiniband/uverbs2"}, 3},
		"count=2 name=fpga file=/dev/a,/dev/b":               {"fpga", "", []string{"/dev/a", "/dev/b"}, 2},
		"NAME=licence COUNT=10":                              {"licence", "", nil, 10},
	} {
		got, err := ParseGres(s)
		if err != nil || got.Name != want.Name || got.Type != want.Type || got.Count != want.Count || !slices.Equal(got.Files, want.Files) {
			t.Errorf("%q is %+v, %v; want %+v", s, got, err, want)
		}
	}
}

func TestWrongDeclarationsAreRefusedWithTheFault(t *testing.T) {
	for s, fault := range map[string]string{
		"": "name is missing", "Count=1": "name is missing", "Name=ib": "neither File nor Count", "Name=gpu Count=1": "detected",
		"Name=ib Name=ib Count=1": "twice", "Name=ib File=uverbs0": "absolute", "Name=ib File=/dev/../x": "absolute",
		"Name=ib File=/dev/a,/dev/a": "twice", "Name=ib File=/dev/a Count=2": "there are 1 files", "Name=ib Count=0": "not a number",
		"Name=ib Cores=1 Count=1": "unknown key", "Name=ib Count": "WORD=VALUE", "Name=ib File=/dev/x[3-1]": "", "Name=ib File=/dev/x[0-9999]": "at most",
	} {
		if got, err := ParseGres(s); !errors.Is(err, ErrGres) || !strings.Contains(err.Error(), fault) {
			t.Errorf("%q gives %+v, %v; the fault is %q", s, got, err, fault)
		}
	}
}

func TestDeclaredFilesMustBeDevices(t *testing.T) {
	plain := t.TempDir() + "/plain"
	if err := os.WriteFile(plain, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for file, fault := range map[string]string{"/dev/null": "", plain: "not a device file", plain + "x": "no such file"} {
		err := Gres{Name: "x", Files: []string{file}}.Check(os.Stat)
		if fault == "" && err != nil || fault != "" && (err == nil || !strings.Contains(err.Error(), fault)) {
			t.Errorf("%s: %v, want %q", file, err, fault)
		}
	}
	if err := (Gres{Name: "x", Files: []string{plain + "x"}}).Check(os.Stat); !errors.Is(err, fs.ErrNotExist) || !errors.Is(err, ErrGres) {
		t.Errorf("%v", err)
	}
}

func FuzzParseGres(f *testing.F) {
	for _, s := range []string{"Name=ib Type=mlx5 File=/dev/x[0-3]", "Name=a Count=3", "=", "File=/dev/[0-9][0-9]"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if g, err := ParseGres(s); err == nil && (g.Count == 0 || g.Count > maxUnits || len(g.Files) > 0 && len(g.Files) != int(g.Count)) {
			t.Errorf("%q gives %+v", s, g)
		}
	})
}
