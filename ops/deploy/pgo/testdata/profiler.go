package main

// record.sh adds this file to the controller and the agent with `go build -overlay`. No shipped program has it.

import (
	"bytes"
	"fmt"
	"os"
	"runtime/pprof"
	"time"
)

// profileDir is set by the linker.
var profileDir string

// profilePeriod is short because a benchmark kills its cluster, and the unfinished profile is lost.
const profilePeriod = 2 * time.Second

func init() {
	go func() {
		for period := 0; ; period++ {
			var profile bytes.Buffer
			_ = pprof.StartCPUProfile(&profile) // fails only if one is running
			time.Sleep(profilePeriod)
			pprof.StopCPUProfile()
			path := fmt.Sprintf("%s/%d.%d", profileDir, os.Getpid(), period)
			if os.WriteFile(path, profile.Bytes(), 0o600) == nil {
				_ = os.Rename(path, path+".prof") // record.sh takes only complete files
			}
		}
	}()
}
