// Command saga charges an order and ships it through the API at $SHOP_API, and refunds it if shipping fails.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"muster/fn"
)

type order struct {
	Cents int    `json:"cents" jsonschema:"minimum=1"`
	State string `json:"state,omitzero"` // charge, ship or refund while that is under way; then the result
}

var errRefused = fn.Code("Refused", 422, "the API has refused the request")

// post asks the API for the order's next step. Muster retries with the same id until the API answers.
func post(ctx context.Context, id, key string, o order) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("SHOP_API")+"/"+o.State, nil)
	if err != nil {
		return err
	}
	request.Header = http.Header{"Idempotency-Key": {id}, "Order": {key}, "Cents": {fmt.Sprint(o.Cents)}}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	} else if err = response.Body.Close(); response.StatusCode == http.StatusUnprocessableEntity {
		return errRefused
	} else if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the API replied %s", response.Status)
	}
	return err
}

// step moves an order to a state. Unless done is "", it requests that step, and names the ops that follow.
func step(c *fn.Call, o *order, state, done, failed string) error {
	if o.State = state; done != "" {
		c.ReplyTo(done, failed).Effect("post", *o)
	}
	return nil
}

func function() *fn.Function[order] {
	f := fn.New[order]("saga", "order")
	fn.Effect(f, "post", post)
	fn.Change(f, "place", "place an order, unless it exists", func(c *fn.Call, o *order, in order) (reply order, err error) {
		if !c.Exists {
			o.Cents = in.Cents
			err = step(c, o, "charge", "charged", "declined")
		}
		return *o, err
	})
	fn.Private(f, "charged", func(c *fn.Call, o *order, _ struct{}) error { return step(c, o, "ship", "shipped", "undo") })
	fn.Private(f, "shipped", func(c *fn.Call, o *order, _ struct{}) error { return step(c, o, "shipped", "", "") })
	fn.Private(f, "undo", func(c *fn.Call, o *order, _ fn.Failure) error { return step(c, o, "refund", "refunded", "") })
	fn.Private(f, "refunded", func(c *fn.Call, o *order, _ struct{}) error { return step(c, o, "refunded", "", "") })
	fn.Private(f, "declined", func(c *fn.Call, o *order, in fn.Failure) error {
		if in.Unknown { // the charge may have been made
			return step(c, o, "refund", "refunded", "")
		}
		return step(c, o, "declined", "", "")
	})
	return f
}

func main() { function().Main() }
