package matrix

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/parley-chat/parley/cmd/parley/chaos/check"
)

// composeScenarios returns the scenarios for the containers of docker-compose.yml. They leave the
// cluster, the load and the verdict to deploy/chaos-compose.sh.
func composeScenarios() []scenario {
	var scenarios []scenario
	for _, f := range []struct{ name, fault, description string }{
		{"compose-kill", "kill", "containers are killed (`docker kill`), mostly the leader's"},
		{"compose-pause", "freeze", "containers are paused (`docker pause`) for 3 s, mostly the leader's"},
		{"compose-disconnect", "cut", "containers are cut off from the others (`docker network disconnect`), mostly the leader's"},
	} {
		scenarios = append(scenarios, scenario{
			name:   f.name,
			fault:  f.description + ", for 40 s",
			expect: "delivery checker only",
			needs:  []requirement{needCompose},
			run:    func(e *env) { compose(e, f.fault) },
		})
	}
	return scenarios
}

var needCompose = requirement{"Docker with Compose", func() string {
	if out, err := exec.Command("docker", "version").CombinedOutput(); err != nil {
		return fmt.Sprintf("docker version: %v: %.100s", err, out)
	}
	if exec.Command("docker", "compose", "version").Run() != nil && exec.Command("docker-compose", "version").Run() != nil {
		return "there is no Compose"
	}
	return ""
}}

func compose(e *env, fault string) {
	log, err := os.Create(filepath.Join(e.dir, "compose.log"))
	if err != nil {
		e.Fatal(err)
	}
	defer log.Close()
	cmd := exec.CommandContext(e.Context(), "deploy/chaos-compose.sh", "--fault", fault, "--duration", "40s", "--json")
	cmd.Dir, cmd.Stderr = "../..", log
	out, err := cmd.Output()
	_, _ = log.Write(out)
	var v struct {
		check.Verdict
		Kills int
	}
	if jerr := json.Unmarshal(out, &v); jerr != nil {
		e.Fatalf("%s: %v, %v: %.1000s", cmd, err, jerr, out)
	}
	e.delivery = v.Verdict
	e.faults["container "+fault] += v.Kills
	if err != nil || !v.OK() || v.Acknowledged == 0 || v.Kills == 0 {
		e.Errorf("%s: %v: %v, %d faults", cmd, err, v.Verdict, v.Kills)
	}
}
