package autoresume

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/internal/fatal"
)

// overwriter saves last.pt in place, and crashes once after step 40. Unless $1 is "loads", it starts over, and then waits at step 20.
const overwriter = `#!/bin/sh
mkdir -p $1
[ $MUSTER_ATTEMPT = 1 ] && { cat state-40 > $1/last.pt; exit 1; }
[ $1 = loads ] && { cat state-50 > $1/last.pt; exit; }
cat state-20 > $1/last.pt
until [ -e go ]; do sleep 0.1; done
`

// continuer says which save of its directory is the newest.
const continuer = "#!/bin/sh\necho loads $(ls $1 | tail -n 1)\n"

// stateOfStep imitates a file of torch.save.
func stateOfStep(t *testing.T, step byte) []byte {
	pickle := []byte("\x80\x02(")
	for _, word := range []string{"optimizer", "param_groups", "global_step"} {
		pickle = append(binary.LittleEndian.AppendUint32(append(pickle, 'X'), uint32(len(word))), word...)
	}
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	member, err := archive.CreateHeader(&zip.FileHeader{Name: "archive/data.pkl", Method: zip.Store})
	fatal.On(t, err)
	_, err = member.Write(append(pickle, 'K', step, 't', '.'))
	fatal.On(t, err)
	fatal.On(t, archive.Close())
	return file.Bytes()
}

func TestTheBestSoundSaveSurvives(t *testing.T) {
	s := startSite(t, 4)
	saved, err := zip.OpenReader("../../checkpoint/internal/tensors/testdata/torch.zip")
	fatal.On(t, err)
	defer saved.Close()
	fatal.On(t, os.CopyFS(filepath.Join(s.Dir, "saved"), saved))
	for _, step := range []byte{20, 40, 50} {
		fatal.On(t, os.WriteFile(filepath.Join(s.Dir, fmt.Sprint("state-", step)), stateOfStep(t, step), 0o644))
	}
	script := s.Script("overwriter", overwriter)
	ignores := s.submit(script+" ignores", "--auto-resume", "--checkpoint-dir=ignores")
	loads := s.submit(script+" loads", "--auto-resume", "--checkpoint-dir=loads")
	diverged := s.submit(s.Script("diverger", diverger)+" 1", "--checkpoint-dir=ck%j")
	continued := s.submit(s.Script("continuer", continuer)+" ck"+diverged, "--auto-resume", "--checkpoint-dir=ck"+diverged, "--from-job="+diverged)
	stateOf := func(id string) func() string { return s.output("sacct", "-XnP", "-oState", "-j", id) }

	t.Log("a job that continues a diverged run gets the last sound save")
	s.await(continued, s.file("out."+continued), "loads step-20")

	t.Log("a program that resumes leaves no copy behind")
	s.await(loads, stateOf(loads), "COMPLETED")
	if left, _ := os.ReadDir(filepath.Join(s.Dir, "loads")); len(left) != 1 {
		t.Errorf("its directory has %v", left)
	}

	t.Log("a program that starts over goes on, and the save that it has overwritten can be restored")
	s.await(ignores, func() string { return s.read("ignores/last.pt") }, s.read("state-20"))
	s.touch("go")
	s.await(ignores, stateOf(ignores), "COMPLETED")
	s.await(ignores, s.output("muster", "checkpoint", "list", ignores), "replaced", "Muster has copied it")
	s.remove("ignores/last.pt")
	s.Must(s.Dir, "muster", "checkpoint", "restore", ignores, "40")
	if s.read("ignores/last.pt") != s.read("state-40") {
		t.Error("step 40 is lost")
	}
}
