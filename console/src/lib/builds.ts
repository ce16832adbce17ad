/** The task of an image build. One that did not succeed cannot be repeated: the next run of its image builds again. */
export const BUILD_TASK = "build-image";
