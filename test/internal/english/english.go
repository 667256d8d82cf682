// Package english makes messages of real English text for benchmarks. It takes the prose from the comments
// in Go's own source, which everybody has who can run a benchmark, and which resembles the chat of engineers.
// The same version of Go gives the same messages.
package english

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// Corpus is a long text, split at its spaces.
type Corpus []string

// Load reads the comments in GOROOT/src. It keeps each line once, and only if it looks like prose.
func Load() (Corpus, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOROOT: %w", err)
	}
	var corpus Corpus
	prose, seen := regexp.MustCompile(`( [a-z]+){4}`), make(map[string]bool)
	source := os.DirFS(filepath.Join(strings.TrimSpace(string(root)), "src"))
	err = fs.WalkDir(source, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !strings.HasSuffix(path, ".go") {
			return err
		}
		file, err := fs.ReadFile(source, path)
		for line := range strings.Lines(string(file)) {
			comment, ok := strings.CutPrefix(strings.TrimSpace(line), "// ")
			// An at sign could be a mention, which is not an ordinary message.
			if ok && !seen[comment] && !strings.Contains(comment, "@") && prose.MatchString(comment) {
				comment = strings.Clone(comment) // lets go of the file
				seen[comment] = true
				corpus = append(corpus, strings.Fields(comment)...)
			}
		}
		return err
	})
	return corpus, err
}

// Messages returns n passages of 3 to 32 words from random places. They have about 100 bytes on average.
func (c Corpus) Messages(n int) []string {
	rng := rand.New(rand.NewPCG(1, 1))
	messages := make([]string, n)
	for i := range messages {
		words := 3 + rng.IntN(30)
		messages[i] = strings.Join(c[rng.IntN(len(c)-words):][:words], " ")
	}
	return messages
}

// RareWords returns n random words of five or more lower-case letters. Each occurs only once in the corpus,
// even as a part of another word.
func (c Corpus) RareWords(n int) (rare []string) {
	counts := make(map[string]int)
	for _, word := range c {
		counts[word]++
	}
	text, letters := strings.ToLower(strings.Join(c, " ")), regexp.MustCompile(`^[a-z]{5,}$`)
	for _, i := range rand.New(rand.NewPCG(2, 2)).Perm(len(c)) {
		if len(rare) == n {
			break
		}
		if word := c[i]; counts[word] == 1 && letters.MatchString(word) && strings.Count(text, word) == 1 {
			rare = append(rare, word)
		}
	}
	return rare
}
