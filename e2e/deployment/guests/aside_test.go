//go:build integration

package guests

import "fmt"

// pickingJob is a running testdata/newest.sbatch on n1 and n2. Only n1 moves checkpoints, so n2 learns of that by NFS.
type pickingJob struct {
	job
	// dir is relative to /home on the nodes, and to /export on the server.
	dir     string
	attempt int
}

// save writes the first bytes of a checkpoint on n2, and points "latest" at it.
func (j *pickingJob) save(step, bytes int) {
	j.t.Helper()
	j.n2.as(researcher).run(fmt.Sprintf(`cd /home/%s; mkdir step-%d; ln -sfn step-%[2]d latest
(%s; printf %%016d %[2]d) | head -c %[4]d >latest/model.safetensors`, j.dir, step, safetensorsHeader, bytes))
}

// wantLoaded waits for the next attempt, which must load a step on both nodes.
func (j *pickingJob) wantLoaded(step string) {
	j.t.Helper()
	j.attempt++
	for _, node := range []guest{j.n1, j.n2} {
		got := node.await(fmt.Sprintf("grep . /tmp/%s.loaded.%d", j.id, j.attempt))
		if want := "latest=" + step + " newest=" + step; got != want {
			j.t.Errorf("attempt %d on %s loaded %q, want %q", j.attempt, node.name, got, want)
		}
	}
}

// checkSetAside crashes a job during a save, rolls it back, and undoes the rollback.
func checkSetAside(l lab) {
	const wholeBytes, tornBytes = 120, 110
	run := l.n1.as(researcher).run("cd /home; run=$(mktemp -d vision/aside.XXXX); mkdir $run/out; echo $run")
	dir := run + "/out"
	j := &pickingJob{dir: dir, job: l.submit(fmt.Sprintf("-N2 -w n1,n2 --checkpoint-dir=/home/%s /srv/newest.sbatch /home/%[1]s", dir))}
	j.wantLoaded("")
	j.save(10, wholeBytes)
	j.save(20, wholeBytes)
	j.save(30, tornBytes)
	for _, node := range []guest{l.n1, l.n2} {
		node.as(researcher).run("ls -lLR /home/" + dir) // fills the cache
		node.wantParts("! ls /home/"+dir, "Permission denied")
	}
	statSoundSaves := "stat -c '%n %i %z' /export/" + dir + "/step-[12]0{,/*}" // A rename would show in the time of change.
	soundSaves := l.head.run(statSoundSaves)
	listHidden := "find /export/" + run + " -path '*/.muster-aside-*' -name model.safetensors -printf '%u:%s\n' | sort | xargs"

	l.n2.await("kill -KILL $(pgrep -fx 'sleep 601')")
	j.wantLoaded("20")
	l.head.want(statSoundSaves, soundSaves)
	l.head.want(listHidden, "researcher:110")
	l.login.run("muster checkpoint list " + j.id + " | grep -E '^ *30 .*partial.*set aside'")

	l.login.run("muster restart --from-step=10 " + j.id)
	j.wantLoaded("10")
	l.head.want(listHidden, "researcher:110 researcher:120")

	l.n2.as(researcher).run("test ! -e /home/" + dir + "/step-20") // caches the absence
	l.login.run("muster restart --from-step=20 " + j.id)
	j.wantLoaded("20")
	l.head.want(listHidden, "researcher:110")
	l.login.run("scancel " + j.id)
	l.awaitIdle()
}
