package container

import (
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/ops/host/filelock"
	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// compileCache returns the directory that the agent keeps for the job's compiled code, or "".
func (s *session) compileCache() string {
	for _, agentDir := range s.plan.GetReadOnlyPaths() {
		for _, dir := range s.plan.GetWritableDirs() {
			if isWithin(dir, filepath.Join(agentDir, taskenv.CompileCaches)) {
				return dir
			}
		}
	}
	return ""
}

// isMountedByUser reports whether the user has decided what is at a path or below it.
func (s *session) isMountedByUser(image *supervisorv1.ContainerImage, path string) bool {
	return slices.ContainsFunc(slices.Concat(image.GetMounts(), s.options.GetMounts()), func(m *apiv1.ContainerMount) bool {
		target := filepath.Join("/", m.GetTarget())
		return isWithin(path, target) || isWithin(target, path)
	})
}

// addCompileCache mounts the job's cache where Inductor looks by default.
func (s *session) addCompileCache(list *mountList, image *supervisorv1.ContainerImage) {
	cache, target := s.compileCache(), taskenv.Parse(s.environment(image.GetEnv(), "")).InductorDir()
	if cache != "" && target != "" && !s.isMountedByUser(image, target) {
		list.bind(cache, target)
	}
}

// redirectTriton moves Triton's default directory, ~/.triton, to the job's cache if it would end with the container.
// TRITON_CACHE_DIR takes precedence over TRITON_HOME.
func (s *session) redirectTriton(running *instance, image *supervisorv1.ContainerImage) {
	env := taskenv.Parse(s.environment(taskenv.FromBytes(running.Env), ""))
	dir := filepath.Join("/", env.Get("HOME"), ".triton")
	keepsChanges := s.options.GetName() != "" || s.options.GetSavePath() != ""
	persists := keepsChanges || s.options.GetMountHome() || s.isMountedByUser(image, dir) || fspath.Exists(image.GetRoot()+dir)
	if running.CompileCache != "" && !persists && !env.Has("TRITON_HOME") {
		running.Env = append(running.Env, []byte("TRITON_HOME="+running.CompileCache))
	}
}

// holdCompileCache keeps the agent from deleting a container's cache. A named container that another job has joined
// outlives the job whose cache it has mounted.
func (s *session) holdCompileCache(running *instance) {
	if dir, err := os.Open(running.CompileCache); err == nil {
		s.held = append(s.held, dir)
		_ = filelock.Lock(dir, unix.LOCK_SH) // Without locks the cache still lasts as long as its own job.
	}
}
