package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// This file has what a program does whose author has read Muster's manual. Each part needs its flag.

const localInterval = 5

// watchNotices sends on a channel once the notice file exists.
func watchNotices(stop chan<- os.Signal) {
	for range time.Tick(quickStep) {
		if _, err := os.Stat(os.Getenv("MUSTER_NOTICE_FILE")); err == nil {
			stop <- os.Interrupt
			return
		}
	}
}

// loadOffered returns the state that Muster names, if the program takes it.
func loadOffered() (s state, isFound bool) {
	if path := os.Getenv("MUSTER_LOCAL_CHECKPOINT_PATH"); *savesLocally && path != "" {
		return load(filepath.Join(path, "part"))
	}
	if path := os.Getenv("MUSTER_CHECKPOINT_PATH"); *loadsNamed && path != "" {
		return load(path)
	}
	return state{}, false
}

func saveLocally(s state) {
	dir, err := os.MkdirTemp(os.Getenv("MUSTER_LOCAL_DIR"), "step")
	check(err)
	check(os.WriteFile(filepath.Join(dir, "part"), []byte(s.String()), 0o644))
	// The manual says to train on if a commit fails.
	_ = exec.Command("muster", "checkpoint", "commit", "--local", dir, "--step", fmt.Sprint(s.step**perStep)).Run()
}

// evaluate prints the step that it was told, and the step that it has read.
func evaluate() {
	s, isWhole := load(os.Getenv("MUSTER_EVALUATE_PATH"))
	if !isWhole {
		crash("FileNotFoundError: no checkpoint")
	}
	fmt.Println("read", s.step**perStep, "told", os.Getenv("MUSTER_EVALUATE_STEP"))
}
