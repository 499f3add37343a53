package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/cmd/muster-bench/bench"
	"github.com/muster-hpc/muster/cmd/muster-bench/request"
	"github.com/muster-hpc/muster/cmd/muster-bench/sidebyside"
)

// run measures what an encoded request asks for, and prints the report.
func run(ctx context.Context, encoded string) error {
	var r request.Request
	if err := json.Unmarshal([]byte(encoded), &r); err != nil {
		return fmt.Errorf("decode the request of `muster bench`: %w", err)
	}
	// Neither a closed pipe nor a closed terminal may end the program while a cluster runs.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	switch {
	case r.Comparison != nil:
		return compareWithSlurm(ctx, *r.Comparison, r.JSON)
	case r.Growth != nil:
		return measureGrowth(ctx, *r.Growth, r.JSON)
	}
	return runBenchmarks(ctx, r.Benchmarks, r.JSON)
}

func measureGrowth(ctx context.Context, growth request.Growth, asJSON bool) error {
	report, err := bench.RunGrowth(ctx, growth, printProgress)
	if report != nil {
		err = errors.Join(err, printReport(report, asJSON))
	}
	if err != nil {
		return err
	}
	if missed := report.Missed(); len(missed) > 0 {
		return fmt.Errorf("targets missed: %s", strings.Join(missed, ", "))
	}
	return nil
}

func runBenchmarks(ctx context.Context, benchmarks request.Benchmarks, asJSON bool) error {
	report, err := bench.Run(ctx, bench.Options{Benchmarks: benchmarks, Progress: printProgress})
	if report != nil {
		err = errors.Join(err, printReport(report, asJSON))
	}
	if err != nil {
		return err
	}
	var missed []string
	for _, figure := range report.Figures {
		if !figure.Met {
			missed = append(missed, figure.Benchmark+" "+figure.Name)
		}
	}
	if len(missed) > 0 {
		return fmt.Errorf("targets missed: %s", strings.Join(missed, ", "))
	}
	return nil
}

func compareWithSlurm(ctx context.Context, comparison request.Comparison, asJSON bool) error {
	report, err := sidebyside.Run(ctx, sidebyside.Options{Comparison: comparison, Progress: printProgress})
	if err != nil {
		return err
	}
	if err := printReport(report, asJSON); err != nil {
		return err
	}
	if missed := report.Missed(); len(missed) > 0 {
		return fmt.Errorf("required ratios missed: %s", strings.Join(missed, ", "))
	}
	return nil
}

func printProgress(line string) { fmt.Fprintln(os.Stderr, line) }

func printReport(report interface{ Print(io.Writer) error }, asJSON bool) error {
	if !asJSON {
		return report.Print(os.Stdout)
	}
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetIndent("", "  ")
	return encoder.Encode(report)
}

// emit is a task of the benchmark "output". It writes size bytes as the rank that the environment names.
func emit(size string) error {
	bytes, err := strconv.ParseInt(size, 10, 64)
	if err != nil {
		return fmt.Errorf("the number of bytes: %w", err)
	}
	rank, err := strconv.Atoi(os.Getenv("SLURM_PROCID"))
	if err != nil {
		return fmt.Errorf("the rank in SLURM_PROCID: %w", err)
	}
	return bench.Emit(os.Stdout, rank, bytes)
}
