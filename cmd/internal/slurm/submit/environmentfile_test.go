package submit

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fromEnvironmentFiles builds a job in a home directory whose .edf has the files.
func fromEnvironmentFiles(t *testing.T, files map[string]string, line string) (*apiv1.JobSpec, map[string]string, error) {
	t.Helper()
	home := t.TempDir()
	err := os.Mkdir(filepath.Join(home, ".edf"), 0o700)
	for name, text := range files {
		if err == nil {
			err = os.WriteFile(filepath.Join(home, ".edf", name), []byte(text), 0o600)
		}
	}
	options, _, parseErr := Sbatch.Table().Parse(strings.Fields(line))
	if err != nil || parseErr != nil {
		t.Fatal(err, parseErr)
	}
	environ := map[string]string{"HOME": home, "SCRATCH": "/scratch/u"}
	caller := Caller{Command: Sbatch, Dir: home, Now: testNow, Getenv: func(name string) string { return environ[name] }, Variables: map[string]string{}}
	spec, err := Job(options, caller)
	return spec, caller.Variables, err
}

func TestAnEnvironmentFileIsLikeTheContainerOptions(t *testing.T) {
	files := map[string]string{
		"base.toml": "image = 'debian'\nmounts = ['/data']\n[env]\nA = 'base'\nN = 4\n",
		"train.toml": "\ufeffbase_environment = 'base'\r\nimage = '${SCRATCH}/t.sqsh' # ours\r\nmounts = [\r\n  \"$SCRATCH:/s:ro\",\r\n]\r\n" +
			"workdir = '${UNSET:-/s}'\r\nwritable = false\r\nenv.A = '$$5'",
	}
	want, _ := specAndWarnings(t, Sbatch, "--container-image=/scratch/u/t.sqsh --container-mounts=/data,/scratch/u:/s:ro,/more --container-workdir=/s "+
		"--container-readonly --no-container-entrypoint --container-env=A,N")
	for _, name := range []string{"train", "train.toml", ".edf/train.toml"} {
		got, variables, err := fromEnvironmentFiles(t, files, "--container-mounts=/more --environment="+name)
		if err != nil || !proto.Equal(got.TaskOptions, want.TaskOptions) || !maps.Equal(variables, map[string]string{"A": "$5", "N": "4"}) {
			t.Errorf("%s: %v, %v, %v\nwant %s", name, got.GetTaskOptions(), variables, err, prototext.Format(want.TaskOptions))
		}
	}
}

func TestAWrongEnvironmentFileIsRefusedWithItsCause(t *testing.T) {
	for text, want := range map[string]string{
		"image = 'debian'\nmount = []":   "e.toml:2: unknown key mount",
		"image = debian":                 "e.toml:1:",
		"base_environment = 'e'":         "remove the cycle",
		"base_environment = 'other'":     "there is no other.toml",
		strings.Repeat("#", 1<<20+1):     "more than 1 MiB",
		"image = 'debian'\nmounts = '/'": "e.toml:2:",
	} {
		if _, _, err := fromEnvironmentFiles(t, map[string]string{"e.toml": text}, "--environment=e"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: %v, want %q", text, err, want)
		}
	}
}
