package fn_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"muster/fn"
)

type Order struct {
	Paid bool `json:"paid"`
}

type Receipt struct {
	Text string `json:"text"`
}

func ExampleEffect() {
	f := fn.New[Order]("shop", "order")
	fn.Change(f, "pay", "mark an order as paid", func(c *fn.Call, o *Order, _ struct{}) (Order, error) {
		if !o.Paid {
			o.Paid = true
			c.Effect("mail", Receipt{"Order " + c.Key + " is paid."})
		}
		return *o, nil
	})
	fn.Effect(f, "mail", func(ctx context.Context, id, _ string, in Receipt) error {
		request, err := http.NewRequestWithContext(ctx, "POST", "https://mail.example.org/send", strings.NewReader(in.Text))
		if err != nil {
			return err
		}
		request.Header.Set("Idempotency-Key", id)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= 300 {
			return fmt.Errorf("the mail server replied with %s", response.Status)
		}
		return nil
	})
	f.Main()
}
