package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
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
		s, isFound = load(filepath.Join(path, "part"))
		// Without --checkpoint-dir, Muster cannot compare it with the program's other saves.
		if own, _ := loadNewestIfUndeclared(); own.step > s.step {
			return own, true
		}
		return s, isFound
	}
	if path := os.Getenv("MUSTER_CHECKPOINT_PATH"); *loadsNamed && path != "" {
		return load(path)
	}
	return state{}, false
}

func loadNewestIfUndeclared() (s state, isFound bool) {
	if os.Getenv("MUSTER_CHECKPOINT_PATH") != "" {
		return state{}, false
	}
	return loadNewest(*name)
}

func saveLocally(s state) {
	dir, err := os.MkdirTemp(os.Getenv("MUSTER_LOCAL_DIR"), "step")
	check(err)
	check(os.WriteFile(filepath.Join(dir, "part"), []byte(s.String()), 0o644))
	// The manual says to train on if a commit fails.
	_ = exec.Command("muster", "checkpoint", "commit", "--local", dir, "--step", fmt.Sprint(s.step**perStep)).Run()
}

// evaluate prints the step that it has read once the training has made further saves, and the step that it was told. A save such as
// last.pt comes without a step; then what it held at the start counts as told.
func evaluate() {
	path := os.Getenv("MUSTER_EVALUATE_PATH")
	first, _ := load(path)
	time.Sleep(2 * time.Second)
	s, isWhole := load(path)
	if !isWhole {
		crash("FileNotFoundError: no checkpoint")
	}
	told, _ := strconv.Atoi(os.Getenv("MUSTER_EVALUATE_STEP"))
	fmt.Println("read", s.step**perStep, "told", cmp.Or(told, first.step**perStep))
}
