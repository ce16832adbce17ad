import { useMutation } from "@tanstack/react-query";
import { useRef } from "react";

export const OPERATIONS = { mutationKey: ["operation"] };

/** `crypto.randomUUID` is missing on a page without TLS. */
const newKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/**
 * Every change that the console makes goes through this hook.
 *
 * `perform` passes `key` on to `post`. A form keeps its key, so submitting it again after a lost response has no second
 * effect. Submissions are ignored while one is pending, and after a success. With `repeatable`, as for a switch, each
 * submission is a new operation.
 */
export function useOperation<Input, Outcome>(
  perform: (input: Input, key: string) => Promise<Outcome>,
  { repeatable = false } = {},
) {
  const key = useRef("");
  // A second click can arrive before the render that disables the button.
  const blocked = useRef(false);
  const { mutate, variables, data, error, isPending, isSuccess } = useMutation({
    ...OPERATIONS,
    mutationFn: (input: Input) => perform(input, key.current),
    onSettled: (_, failure) => {
      blocked.current = !failure && !repeatable;
    },
    // The input may hold a secret, and the outcome an API key.
    gcTime: 0,
  });
  function submit(input: Input) {
    if (blocked.current) return;
    blocked.current = true;
    if (repeatable || !key.current) key.current = newKey();
    mutate(input);
  }
  return { submit, input: variables, outcome: data, error, isPending, isSuccess };
}
