package repo

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlock     = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan      = regexp.MustCompile("``.+?``|`[^`]+`")
	markdownLink  = regexp.MustCompile(`\]\(([^)\s]+)|(?:src|href)="([^"]+)"`)
	heading       = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInAnchor   = regexp.MustCompile(`[^\pL\pN_ -]`)
	pageReference = regexp.MustCompile(`\bdocs/[\w/-]+\.md(?:#[\w-]+)?`)
)

// TestLinksResolve checks that each relative link in a Markdown file leads to a file, and to a heading if it names one.
func TestLinksResolve(t *testing.T) {
	for _, page := range sourceFiles(t, ".md") {
		for _, link := range relativeLinks(t, page) {
			target := filepath.Dir(page) + "/" + link
			if strings.HasPrefix(link, "#") {
				target = page + link
			}
			checkTarget(t, page, target)
		}
	}
}

// TestNamedPagesExist checks the pages that comments, error messages and deployment files send their readers to.
func TestNamedPagesExist(t *testing.T) {
	extensions := []string{".go", ".proto", ".js", ".ts", ".py", ".sh", ".yml", ".yaml", ".json", ".service", ".md", ""}
	for _, file := range sourceFiles(t, extensions...) {
		for _, target := range pageReference.FindAllString(readText(t, file), -1) {
			checkTarget(t, file, target)
		}
	}
}

// TestIndexListsEveryPage checks that no page is missing in docs/README.md.
func TestIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	listed := relativeLinks(t, index)
	for _, page := range sourceFiles(t, ".md") {
		if filepath.Dir(page) == "docs" && page != index && !slices.Contains(listed, filepath.Base(page)) {
			t.Errorf("%s does not list %s: add a line that says who it is for", index, page)
		}
	}
}

// TestIndexListsEveryDecision checks that the index of the ADRs has each record, under its current title.
func TestIndexListsEveryDecision(t *testing.T) {
	const index = "docs/adr/README.md"
	lines := strings.Split(readText(t, index), "\n")
	for _, page := range sourceFiles(t, ".md") {
		if filepath.Dir(page) != filepath.Dir(index) || page == index {
			continue
		}
		firstLine, _, _ := strings.Cut(readText(t, page), "\n")
		number, title, _ := strings.Cut(strings.TrimPrefix(firstLine, "# "), ". ")
		want := fmt.Sprintf("- [ADR %s](%s): %s", number, filepath.Base(page), title)
		if !slices.Contains(lines, want) {
			t.Errorf("%s needs this line under the record's subject:\n%s", index, want)
		}
	}
}

// checkTarget checks a reference in the file from. The target is a path from the root of the repository, with an
// optional #anchor.
func checkTarget(t *testing.T, from, target string) {
	t.Helper()
	file, anchor, _ := strings.Cut(target, "#")
	if _, err := os.Stat(file); err != nil {
		t.Errorf("%s refers to %s, which does not exist", from, file)
		return
	}
	if anchor != "" && filepath.Ext(file) == ".md" && !slices.Contains(anchors(t, file), anchor) {
		t.Errorf("%s refers to %s, but that page has no such heading", from, target)
	}
}

// relativeLinks returns the targets of a page's links and images, without URLs and without examples in code.
func relativeLinks(t *testing.T, page string) (links []string) {
	text := codeBlock.ReplaceAllString(readText(t, page), "")
	text = codeSpan.ReplaceAllString(text, "")
	for _, match := range markdownLink.FindAllStringSubmatch(text, -1) {
		link := match[1] + match[2] // only one of them is set
		if !strings.Contains(link, ":") {
			links = append(links, link)
		}
	}
	return links
}

// anchors returns the anchors that GitHub gives to the headings of a page. It leaves out the numbered anchors of
// repeated headings, because those change when a section moves.
func anchors(t *testing.T, page string) (names []string) {
	text := codeBlock.ReplaceAllString(readText(t, page), "")
	for _, match := range heading.FindAllStringSubmatch(text, -1) {
		name := notInAnchor.ReplaceAllString(strings.ToLower(match[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}

// sourceFiles returns the files of the repository that have one of the extensions. It does not ask git, so that the
// tests also run in an unpacked archive, and leaves out what builds and 'parley dev' write.
func sourceFiles(t *testing.T, extensions ...string) (files []string) {
	generated := []string{".git", "bin", "dist", "node_modules", "parley-data", "vendor"}
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(generated, entry.Name()):
			return filepath.SkipDir
		case entry.Type().IsRegular() && path != "parley" && slices.Contains(extensions, filepath.Ext(path)):
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
