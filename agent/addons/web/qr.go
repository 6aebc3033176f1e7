package web

import (
	"fmt"
	"net/http"

	"github.com/boombuler/barcode/qr"
)

const (
	maxQR    = 512 // bytes of text
	qrMargin = 4   // light squares around the code, which readers need
)

// QR returns the rows of the QR code of a text, with its margin. true is dark.
func QR(text string) ([][]bool, error) {
	if len(text) > maxQR {
		return nil, fmt.Errorf("make a QR code: the text has %d bytes, and %d are allowed", len(text), maxQR)
	}
	code, err := qr.Encode(text, qr.L, qr.Unicode)
	if err != nil {
		return nil, fmt.Errorf("make a QR code: %w", err)
	}
	size := code.Bounds().Dx()
	rows := make([][]bool, size+2*qrMargin)
	for y := range rows {
		rows[y] = make([]bool, len(rows))
	}
	for y := range size {
		for x := range size {
			red, _, _, _ := code.At(x, y).RGBA()
			rows[y+qrMargin][x+qrMargin] = red == 0
		}
	}
	return rows, nil
}

func serveQR(w http.ResponseWriter, r *http.Request, _ *session) {
	var text string
	if !decode(w, r, &text) {
		return
	}
	rows, err := QR(text)
	if err != nil {
		fail(w, http.StatusBadRequest, err.Error())
		return
	}
	answer(w, http.StatusOK, rows)
}
