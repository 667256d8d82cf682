package cli

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/cmd/parley/adminapi"
)

// PrintNames prints a name on each line.
func PrintNames(w io.Writer, names []string) error {
	var b strings.Builder
	for _, name := range names {
		b.WriteString(Escape(name) + "\n")
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// PrintTokens prints a token on each line.
func PrintTokens(out io.Writer, tokens []adminapi.Token) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, t := range tokens {
		expires := "never"
		if t.Expires != nil {
			expires = t.Expires.Format(time.RFC3339)
		}
		rights := strings.TrimSpace(t.Scope + " " + Escape(t.Room))
		if t.Urgent {
			rights += " urgent"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s", t.ID, rights, expires, Escape(t.Label))
		if t.Creator != "" {
			fmt.Fprintf(w, "\tcreated by %s", Escape(t.Creator))
		}
		fmt.Fprintln(w)
	}
	return w.Flush()
}

// PrintStatus prints the nodes of a cluster, the round trips between them, and any advice.
func PrintStatus(out io.Writer, status adminapi.ClusterStatus) error {
	if err := printMembers(out, status.Members); err != nil {
		return err
	}
	var lines string
	if len(status.RoundTrips) > 0 {
		lines += "round trips: " + formatRoundTrips(status.RoundTrips) + "\n"
	}
	if status.Sync != nil {
		lines += "single sign-on: " + DescribeSync(*status.Sync) + "\n"
	}
	if status.Advice != "" {
		lines += "advice: " + Escape(status.Advice) + "\n"
	}
	_, err := io.WriteString(out, lines)
	return err
}

// DescribeSync says how old the last list of 'parley admin sync' is.
func DescribeSync(s parley.SyncStatus) string {
	if s.Time.IsZero() {
		return "no list of staff yet, so nobody who leaves is disabled; see 'parley admin sync --help'"
	}
	return fmt.Sprintf("the last list of staff is %v old, from %s UTC",
		time.Duration(s.AgeSeconds)*time.Second, s.Time.UTC().Format(time.DateTime))
}

// formatRoundTrips lists the round trips, or names only the longest one if all are those of a LAN.
func formatRoundTrips(all []parley.RoundTrip) string {
	const lanMilliseconds = 5
	var longest float64
	var each []string
	for _, r := range all {
		longest = max(longest, r.Milliseconds)
		each = append(each, fmt.Sprintf("%s to %s %.0f ms", Escape(r.From), Escape(r.To), r.Milliseconds))
	}
	if longest < lanMilliseconds {
		return fmt.Sprintf("at most %.1f ms", math.Ceil(longest*10)/10)
	}
	return strings.Join(each, ", ")
}

func printMembers(out io.Writer, members []parley.Node) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NODE\tROLE\tCLIENT\tPEER\tTERM\tAPPLIED\tBINARY\tVERSION\tREACHABLE")
	for _, m := range members {
		reachable, term, applied, version := "no", "-", "-", "-"
		if m.Reachable {
			reachable = "yes"
			if m.Sick != "" {
				reachable = "yes, but sick"
			}
			term, applied = strconv.FormatUint(m.Term, 10), strconv.FormatUint(m.Applied, 10)
			version = strconv.FormatUint(m.Version, 10)
			if m.MaxVersion > m.Version {
				version = fmt.Sprintf("%d of %d", m.Version, m.MaxVersion)
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			Escape(m.ID), Escape(string(m.Role)), Escape(m.Client), Escape(m.Peer),
			term, applied, Escape(m.BinaryVersion), version, reachable)
	}
	return w.Flush()
}
