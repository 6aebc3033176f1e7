package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"relevo.dev/relevo/agent/addons/bugreport"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// workerVariable makes `relevo bugreport` a worker, and holds the path of its archive.
//
// A process cannot exit while one of its threads waits for a disk that hangs. So only the worker uses the disk, and the
// command that the user typed does not wait for the worker's exit.
const workerVariable = "RELEVO_BUGREPORT_WORKER"

var errInterrupted = errors.New("the report was interrupted: run `sudo relevo bugreport` again")

// workerResult is what a worker prints, as JSON.
type workerResult struct {
	Incomplete []string `json:"incomplete"`
	Error      string   `json:"error"`
}

// work is the worker's side: it writes the archive, and prints the result.
func work(ctx context.Context, a *cli.App, configPath, path string) error {
	incomplete, err := writeArchive(ctx, a, configPath, path)
	result := workerResult{Incomplete: incomplete}
	if err != nil {
		result.Error = err.Error()
	}
	return json.NewEncoder(a.Stdout).Encode(result)
}

// runWorker runs this command again as a worker, and returns its result.
func runWorker(ctx context.Context, path string, stderr io.Writer) (incomplete []string, err error) {
	worker := exec.Command("/proc/self/exe")
	worker.Args = os.Args
	worker.Env = append(os.Environ(), workerVariable+"="+path)
	// The wrapper gives the worker a pipe. ssh would wait for a stuck worker that had the user's own descriptor.
	worker.Stderr = struct{ io.Writer }{stderr}
	output, err := worker.StdoutPipe()
	if err == nil {
		err = worker.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start a process for the report: %w; if memory is short, stop a program and try again", err)
	}
	defer worker.Process.Kill()
	return awaitResult(ctx, output, worker.Wait)
}

// awaitResult reads a worker's result from its output. wait returns how a worker without a result has ended.
func awaitResult(ctx context.Context, output io.Reader, wait func() error) (incomplete []string, err error) {
	results := make(chan workerResult, 1)
	go func() {
		var result workerResult
		if err := json.NewDecoder(output).Decode(&result); err != nil {
			result.Error = fmt.Sprintf("the process that makes the report has ended early: %v; run the command again", cmp.Or(wait(), err))
		}
		results <- result
	}()
	select {
	case result := <-results:
		if result.Error != "" {
			return nil, errors.New(result.Error)
		}
		return result.Incomplete, nil
	case <-ctx.Done():
		return nil, errInterrupted
	case <-time.After(bugreport.Limit):
		return nil, errors.New("the report was not finished within a minute, probably because a disk hangs: report what `sudo journalctl -k` and `relevo status` print")
	}
}
