package browser

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// graphImage is a JavaScript expression for a PNG of 1200 × 600 pixels. Random noise makes it large
// enough for an upload of more than two parts.
const graphImage = `await (() => {
  const canvas = new OffscreenCanvas(1200, 600), pen = canvas.getContext('2d'), noise = pen.createImageData(1200, 600);
  noise.data.forEach((_, i) => { noise.data[i] = 255 - 40 * Math.random(); });
  pen.putImageData(noise, 0, 0);
  for (let x = 0; x <= 1200; x += 10) pen.lineTo(x, (x > 800 ? 150 : 450) + 60 * Math.random());
  pen.lineWidth = 4;
  pen.stroke();
  return canvas.convertToBlob();
})()`

// attachAndSend attaches a file by "paste" or "drop", and sends it with a text. content is a
// JavaScript expression.
func (p person) attachAndSend(how, name, content, text string) {
	p.T.Helper()
	event := map[string]string{"paste": "ClipboardEvent", "drop": "DragEvent"}[how]
	p.Do(script(fmt.Sprintf(`void (async () => {
  const data = new DataTransfer();
  data.items.add(new File([%s], %q, { type: 'image/png' }));
  document.querySelector('#text').dispatchEvent(new %s(%q, { clipboardData: data, dataTransfer: data, bubbles: true, cancelable: true }));
})()`, content, name, event, how)))
	p.sees("#attached", name)
	p.TypeLine(text)
}

// limitUploads throttles the tab's uploads to rate bytes per second; -1 removes the limit.
func (p person) limitUploads(rate float64) {
	p.T.Helper()
	if _, err := chromedp.Call(p.Ctx, network.Enable, network.EnableParams{}); err != nil {
		p.T.Fatal(err)
	}
	limit := network.EmulateNetworkConditionsByRuleParams{MatchedNetworkConditions: []*network.Conditions{{DownloadThroughput: -1, UploadThroughput: rate}}}
	if _, err := chromedp.Call(p.Ctx, network.EmulateNetworkConditionsByRule, limit); err != nil {
		p.T.Fatal(err)
	}
}

func TestWebClientFiles(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 3)
	dying := harness.Leader(t, c)
	ann, ben := open(t, browser, dying.Client), open(t, browser, harness.OtherNodes(c, dying)[0].Client)
	ann.Enter("Ann")
	ben.Enter("Ben")
	wantPictures := func(p person, n int) {
		t.Helper()
		p.Do(visible(fmt.Sprintf("#log :nth-child(%d of .msg:not(.sending):has(.file img))", n)))
	}

	// An image whose upload is pending survives a reload.
	ann.limitUploads(100_000)
	ann.attachAndSend("drop", "dropped.png", graphImage, "")
	ann.Do(visible(".sending .file:has(img) progress[value]"), chromedp.Reload())
	ann.limitUploads(-1)
	wantPictures(ann, 1)
	wantPictures(ben, 1)

	// The node dies in the middle of an upload. The message stays ahead of the next one.
	dying = ann.node(c)
	ann.limitUploads(100_000)
	ann.attachAndSend("paste", "pasted.png", graphImage, "look at p99")
	ann.TypeLine("afterwards")
	harness.Eventually(t, func() error {
		if parts, _ := filepath.Glob(dying.Data + "/*/files/*.part"); len(parts) == 0 {
			return fmt.Errorf("%s has no part of the upload", dying.Name)
		}
		return nil
	})
	dying.Kill()
	ann.limitUploads(-1)
	wantPictures(ben, 2)
	ben.sees("#log .msg:last-child", "afterwards")
	ben.sees("#log .msg:nth-last-child(2)", "look at p99pasted.png")
	ben.Do(click("#log .msg:nth-last-child(2) .file"), visible(".full img"))
	ben.CheckView("picture")
	ben.Do(click(".full .icon"))

	// HTML is not shown as an image, and a text that is too long is sent as a file.
	ann.attachAndSend("drop", "cat.png", "'"+harness.HTMLFile+"'", "")
	ben.sees("#log .msg:last-child", "cat.png 31 B · text/html")
	ann.Do(script(`document.querySelector('#text').value = 'disk full\n'.repeat(9000) + 'the end'`), click(".send"))
	ben.sees("#log .msg:last-child", "text.txt 90 KB")
	ben.CheckView("files")
	ben.Do(click("#log .msg:last-child .file"))
	ben.sees(".full pre", "the end")

	// The web client strips the location from a photo, with the same result as package photo, and says so.
	s := harness.NewClient(t, c.Servers()...).Session()
	harness.MustDo(t, s, parley.CreateUser{Name: "Cy"})
	harness.MustDo(t, s, parley.SetRole{Room: "#lobby", By: "Cy", Role: parley.RoomMember})
	cy := harness.NewClientWith(t, client.Config{Servers: c.Servers(), Credentials: client.Static(parley.Credentials{User: "Cy"})})
	for _, format := range []string{"jpg", "gimp.png", "motion.jpg"} {
		photo, _ := os.ReadFile("../../cmd/parley/cli/internal/photo/testdata/place." + format)
		want, _ := os.ReadFile("../../cmd/parley/cli/internal/photo/testdata/without." + format)
		ann.attachAndSend("paste", "photo."+format, fmt.Sprintf("Uint8Array.from(atob(%q), c => c.charCodeAt())", base64.StdEncoding.EncodeToString(photo)), "")
		ann.sees("#log .msg:last-child:not(.sending)", "photo."+format)
		ann.sees("#log .msg:last-child", "Sent without its GPS location.")
		var got bytes.Buffer
		r, err := parley.Ask(t.Context(), cy, parley.History{Of: "#lobby", By: "Cy", Limit: 1})
		if err != nil || cy.Download(t.Context(), "#lobby", r.Messages[0].ID, &got) != nil || len(want) == 0 || !bytes.Equal(got.Bytes(), want) {
			t.Errorf("%s: %q, %v", format, got.Bytes(), err)
		}
	}

	ann.attachAndSend("paste", ".gitlab-ci.yml", "'stages: [test]'", "")
	ben.sees("#log .msg:last-child", ".gitlab-ci.yml")
	ann.attachAndSend("paste", "a.txt     .exe", "'MZ'", "")
	ann.sees("#log .msg:last-child", "Renamed, because")
	ann.screenshotView("changed-files")

	// An upload can be canceled, and sent again.
	ann.limitUploads(10_000)
	ann.attachAndSend("paste", "slow.png", graphImage, "")
	ann.Do(visible(".sending progress"), click(".sending .cancel"))
	ann.sees(".sending .wrong", "Not sent")
	ann.limitUploads(-1)
	ann.Do(click(".sending .wrong button"))
	ben.sees("#log .msg:last-child", "slow.png")
}
