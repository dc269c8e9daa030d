// The images of the cluster's registry.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { Image } from "../api/types";
import { age, bytes, shortImage } from "../model/format";
import { Card, Empty, Filter, Header } from "../ui/parts";
import { href } from "../ui/route";
import { Table } from "../ui/table";
import { ImageCapabilities } from "./capabilities";

export function ImagesPage(): VNode {
  const [filter, setFilter] = useState("");
  const id = ({ name, tag, digest }: Image): string => (tag ? `${name}:${tag}` : `${name}@${digest}`);
  return (
    <>
      <Header title="Images">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <div class="card">
        <Table
          list={usePoll<Image[]>("/dashboard/images")}
          id={id}
          filter={filter}
          empty={<Empty title="No images">Deploy a .wasm file, or push one with euston image push.</Empty>}
          columns={{
            Image: (image) => <a href={href("images", id(image))}>{image.tag ? id(image) : `${image.name} (untagged)`}</a>,
            Digest: (image) => <code title={image.digest}>{shortImage(image.digest)}</code>,
            Size: (image) => bytes(image.size),
            Age: (image) => age(image.created),
          }}
        />
      </div>
    </>
  );
}

export function ImagePage({ image }: { image: string }): VNode {
  return (
    <>
      <Header title={image} context={<a href="#/images">Images</a>} />
      <Card title="Capabilities">
        <ImageCapabilities image={image} />
      </Card>
    </>
  );
}
