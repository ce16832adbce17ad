import { TextInput } from "@mantine/core";
import { useDebouncedCallback, useHotkeys } from "@mantine/hooks";
import { Search } from "lucide-react";
import { useEffect, useRef, useState } from "react";

interface Props {
  label: string;
  placeholder?: string;
  value?: string;
  onChange: (value: string) => void;
}

/** The slash key focuses the search box that appeared last. */
export function SearchBox({ label, placeholder = label, value = "", onChange }: Props) {
  const input = useRef<HTMLInputElement>(null);
  const sent = useRef(value);
  const [text, setText] = useState(value);
  const send = useDebouncedCallback((typed: string) => {
    sent.current = typed;
    onChange(typed);
  }, 200);
  useEffect(() => {
    if (value !== sent.current) setText(value);
    sent.current = value;
  }, [value]);
  useHotkeys([["/", () => input.current?.focus()]]);
  return (
    <TextInput
      ref={input}
      type="search"
      size="xs"
      flex="1 1 8rem"
      maw={320}
      maxLength={500}
      aria-label={label}
      placeholder={placeholder}
      leftSection={<Search size={14} />}
      value={text}
      onBlur={() => send.flush()}
      onChange={({ target }) => {
        setText(target.value);
        send(target.value);
      }}
    />
  );
}
