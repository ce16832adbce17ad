import { Button, Group, Image, Stack } from "@mantine/core";
import { keepPreviousData } from "@tanstack/react-query";
import { lazy, Suspense, useState } from "react";
import { resourceUrl, useResource } from "../api/queries";
import type { Resources, Stored } from "../api/types";
import { bytes, plural, visible } from "../lib/format";
import { useScope } from "../lib/location";
import { NewTabLink } from "../ui/links";
import { Loading } from "../ui/states";

const Preview = lazy(() => import("./Preview"));

const IMAGES = ["png", "jpg", "jpeg", "gif", "webp", "svg"];
const FORMATS = [...IMAGES, "parquet", "csv", "tsv", "txt", "json", "jsonl", "md", "yaml", "yml", "log"];
const PAGE_FILES = 20;
const MAX_AUTOMATIC = 2 * 2 ** 20;
const MAX_PREVIEW = 32 * 2 ** 20;

/** A file, or the files of a folder or data frame in pages. */
export function StoredFiles({ uri, format }: Omit<Stored, "place">) {
  const [start, setStart] = useState(0);
  // Refreshed because the download URLs expire.
  const { data, error } = useResource(
    "files",
    { uri, format, start, limit: PAGE_FILES },
    { refetchInterval: 120_000, placeholderData: keepPreviousData },
  );
  if (!data) return error ? <span className="dim">No preview: {visible(error.message)}</span> : <Loading />;
  const { files, total } = data;
  const end = Math.min(start + PAGE_FILES, total);
  const move = (label: string, to: number) => (
    <Button size="compact-xs" variant="default" disabled={to < 0 || to >= total} onClick={() => setStart(to)}>
      {label}
    </Button>
  );
  return (
    <Stack gap={4}>
      {files.map((file, index) => (
        <File key={file.uri} {...file} format={format} first={index === 0} />
      ))}
      {total > PAGE_FILES && (
        <Group gap="xs">
          <span className="dim">
            {(start + 1).toLocaleString()} to {end.toLocaleString()} of {plural(total, "file")}
          </span>
          {move("Previous files", start - PAGE_FILES)}
          {move("Next files", end)}
        </Group>
      )}
    </Stack>
  );
}

type FileProps = Resources["files"]["files"][number] & { format: string; first: boolean };

function File({ name: path, uri, size, url, format, first }: FileProps) {
  const [open, setOpen] = useState(first && size <= MAX_AUTOMATIC);
  const content = resourceUrl(useScope(), "file", { uri });
  const name = visible(path);
  const kind =
    size <= MAX_PREVIEW && [name.toLowerCase().split(".").at(-1) ?? "", format].find((each) => FORMATS.includes(each));
  return (
    <>
      <Group gap="xs">
        <NewTabLink href={url}>Download {name}</NewTabLink>
        <span className="dim">{bytes(size)}</span>
        {kind && (
          <Button ml="auto" size="compact-xs" variant="default" onClick={() => setOpen(!open)}>
            {open ? "Hide" : "Preview"}
          </Button>
        )}
      </Group>
      {kind && open && (
        <Suspense fallback={<Loading />}>
          {IMAGES.includes(kind) ? (
            <Image src={content} alt={name} mah={320} fit="scale-down" bg="white" radius="sm" />
          ) : (
            <Preview url={content} format={kind} />
          )}
        </Suspense>
      )}
    </>
  );
}
