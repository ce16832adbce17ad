import { Button, Group, Image, Stack } from "@mantine/core";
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
const MAX_AUTOMATIC = 2 * 2 ** 20;
const MAX_PREVIEW = 32 * 2 ** 20;

/** A file, or the files of a folder or data frame. */
export function StoredFiles({ uri, format }: Stored) {
  // Refreshed because the download URLs expire.
  const { data, error } = useResource("files", { uri, limit: 20 }, { refetchInterval: 120_000 });
  if (!data) return error ? <span className="dim">No preview: {visible(error.message)}</span> : <Loading />;
  const { files, total } = data;
  return (
    <Stack gap={4}>
      {files.map((file, index) => (
        <File key={file.uri} {...file} format={format} first={index === 0} />
      ))}
      {total > files.length && <span className="dim">and {plural(total - files.length, "more file")}</span>}
    </Stack>
  );
}

type FileProps = Resources["files"]["files"][number] & { format: string; first: boolean };

function File({ uri, size, url, format, first }: FileProps) {
  const [open, setOpen] = useState(first && size <= MAX_AUTOMATIC);
  const content = resourceUrl(useScope(), "file", { uri });
  const name = visible(uri.split("/").at(-1));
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
