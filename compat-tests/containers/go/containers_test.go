// Starts the image by Testcontainers for Go.
package containers

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func TestWithKafka(t *testing.T) {
	container, err := kafka.Run(t.Context(), "milena:8.0.0")
	testcontainers.CleanupContainer(t, container)
	if err != nil {
		t.Fatal(err)
	}
	brokers, err := container.Brokers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	runTest(t, brokers[0])
}

// The library's script was process 1 and ignored SIGTERM, so each stop waited for Docker's SIGKILL.
func TestSigtermReachesTheBroker(t *testing.T) {
	container, err := kafka.Run(t.Context(), "milena:8.0.0")
	testcontainers.CleanupContainer(t, container)
	if err != nil {
		t.Fatal(err)
	}

	untilSigkill := 2 * time.Minute
	if err := container.Stop(t.Context(), &untilSigkill); err != nil {
		t.Fatal(err)
	}
	state, err := container.State(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if expected := 128 + int(syscall.SIGTERM); state.ExitCode != expected {
		t.Fatalf("the exit code is %d, not %d", state.ExitCode, expected)
	}
}

// runTest produces a record and reads it back.
func runTest(t *testing.T, address string) {
	kcat := func(input string, arguments ...string) string {
		command := exec.Command("kcat", append([]string{"-m", "60", "-b", address, "-t", "names"}, arguments...)...)
		command.Stdin, command.Stderr = strings.NewReader(input), t.Output()
		output, err := command.Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(output)
	}
	kcat("go", "-P")
	if record := kcat("", "-C", "-o", "beginning", "-c", "1"); record != "go\n" {
		t.Fatalf("the record is %q", record)
	}
}
