package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestImageVersion checks that the linker flags in the Dockerfile set the binary's version.
func TestImageVersion(t *testing.T) {
	t.Parallel()
	file, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	flags := regexp.MustCompile(`-ldflags="([^"]*)"`).FindSubmatch(file)
	if flags == nil {
		t.Fatal("the Dockerfile has no -ldflags")
	}
	set := strings.ReplaceAll(string(flags[1]), "$VERSION", "v1.2.3")
	out, err := exec.CommandContext(t.Context(), "go", "run", "-ldflags="+set, "../../cmd/parley", "version").CombinedOutput()
	if err != nil || !strings.HasPrefix(string(out), "parley v1.2.3 ") {
		t.Errorf("%v: %s", err, out)
	}
}

// TestImage checks that the container image is built from scratch and runs as an unprivileged user,
// and that the containers are read-only and have no capabilities. If Docker has the image, the test
// inspects it too.
func TestImage(t *testing.T) {
	file, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	stages := strings.Split(string(file), "\nFROM ")
	last := "\nFROM " + stages[len(stages)-1]
	if !strings.HasPrefix(last, "\nFROM scratch\n") { // no shell, no package manager
		t.Errorf("the image is made from something: %s", last)
	}
	if !strings.Contains(last, "\nUSER 65532:65532\n") || strings.Contains(last, "\nRUN ") {
		t.Errorf("the image's user or contents: %s", last)
	}
	for name, want := range map[string][]string{
		"../../docker-compose.yml": {"read_only: true", `cap_drop: ["ALL"]`, `security_opt: ["no-new-privileges:true"]`},
	} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, w := range want {
			if !strings.Contains(string(text), w) {
				t.Errorf("%s does not say %s", name, w)
			}
		}
		if strings.Contains(string(text), "privileged: true") || strings.Contains(string(text), "cap_add") {
			t.Errorf("%s gives privileges", name)
		}
	}

	out, err := exec.CommandContext(t.Context(), "docker", "image", "inspect", "parley:local").Output()
	if err != nil {
		t.Skip("no Docker engine answers, or it has no image parley:local")
	}
	var images []struct {
		Config struct {
			User       string
			Entrypoint []string
		}
		RootFS struct{ Layers []string }
	}
	if err := json.Unmarshal(out, &images); err != nil || len(images) != 1 {
		t.Fatalf("docker image inspect: %v: %s", err, out)
	}
	c := images[0].Config
	if c.User != "65532:65532" || !slices.Equal(c.Entrypoint, []string{"/bin/parley"}) || len(images[0].RootFS.Layers) > 3 {
		t.Errorf("the image that is built: %+v", images[0])
	}
}
